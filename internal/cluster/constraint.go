package cluster

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// LabelMeets on a node lists constraints, separated by commas, that it meets whatever its own attributes are. A restore
// gives it those of the nodes that it replaces.
const LabelMeets = "shoal.meets"

// Constraint is a placement constraint, KEY==VALUE or KEY!=VALUE. As in Swarm, values are case-insensitive.
type Constraint struct {
	Key   string
	Not   bool
	Value string
}

// The valid keys and values, as in Swarm.
var (
	constraintKey   = regexp.MustCompile(`^(?i)[a-z_][a-z0-9\-_.]+$`)
	constraintValue = regexp.MustCompile(`^(?i)[a-z0-9:\-_\s.*()?+\[\]\\^$|/]+$`)
)

// ParseConstraint parses one constraint expression. Its error messages match Swarm's.
func ParseConstraint(expr string) (Constraint, error) {
	op := "=="
	key, value, ok := strings.Cut(expr, op)
	if !ok {
		op = "!="
		key, value, ok = strings.Cut(expr, op)
		if !ok {
			return Constraint{}, fmt.Errorf("constraint expected one operator from ==, !=")
		}
	}

	key, value = strings.TrimSpace(key), strings.TrimSpace(value)
	if !constraintKey.MatchString(key) {
		return Constraint{}, fmt.Errorf("key '%s' is invalid", key)
	}
	if !constraintValue.MatchString(value) {
		return Constraint{}, fmt.Errorf("value '%s' is invalid", value)
	}

	return Constraint{Key: key, Not: op == "!=", Value: value}, nil
}

// Match reports whether the node satisfies the constraint. An unknown key matches no node, even with !=.
func (c Constraint) Match(n *Node) bool {
	if list := n.Spec.Labels[LabelMeets]; list != "" && c.isIn(list) {
		return true
	}
	if strings.EqualFold(c.Key, "node.ip") {
		return c.matchIP(n.Status.Addr)
	}
	have, ok := nodeAttribute(c.Key, n)
	return ok && strings.EqualFold(have, c.Value) != c.Not
}

// Expression returns the constraint as [LabelMeets] lists it.
func (c Constraint) Expression() string {
	if c.Not {
		return c.Key + "!=" + c.Value
	}
	return c.Key + "==" + c.Value
}

func (c Constraint) isIn(list string) bool {
	for expr := range strings.SplitSeq(list, ",") {
		if strings.EqualFold(strings.TrimSpace(expr), c.Expression()) {
			return true
		}
	}
	return false
}

// MatchConstraints returns a function that reports whether a node meets all expressions. None meets an invalid one.
func MatchConstraints(expressions []string) func(*Node) bool {
	parsed := make([]Constraint, len(expressions))
	for i, e := range expressions {
		parsed[i], _ = ParseConstraint(e) // the zero value has an unknown key
	}

	return func(n *Node) bool {
		return !slices.ContainsFunc(parsed, func(c Constraint) bool { return !c.Match(n) })
	}
}

// NodeValue returns the node's value for the constraint's key, or "" if it has none or the key is unknown.
func (c Constraint) NodeValue(n *Node) string {
	if strings.EqualFold(c.Key, "node.ip") {
		return n.Status.Addr
	}
	have, _ := nodeAttribute(c.Key, n)
	return have
}

// matchIP matches addr against the constraint's value, which is an address or a subnet.
func (c Constraint) matchIP(addr string) bool {
	have, _ := netip.ParseAddr(addr) // a node without an address has the zero address, which is in no subnet
	if ip, err := netip.ParseAddr(c.Value); err == nil {
		return (ip == have) != c.Not
	}
	if p, err := netip.ParsePrefix(c.Value); err == nil {
		return p.Contains(have) != c.Not
	}
	return false
}

// nodeAttribute returns the node's value for a constraint key. ok is false for an unknown key.
func nodeAttribute(key string, n *Node) (value string, ok bool) {
	switch {
	case strings.EqualFold(key, "node.id"):
		return n.ID, true
	case strings.EqualFold(key, "node.hostname"):
		return n.Description.Hostname, true
	case strings.EqualFold(key, "node.role"):
		return string(n.Spec.Role), true
	case strings.EqualFold(key, "node.platform.os"):
		return n.Description.Platform.OS, true
	case strings.EqualFold(key, "node.platform.arch"):
		return n.Description.Platform.Architecture, true
	}

	return NodeLabel(key, n)
}

// NodeLabel returns the label named by key, which is node.labels.NAME or engine.labels.NAME. ok is false for any
// other key. A missing label has the value "".
func NodeLabel(key string, n *Node) (value string, ok bool) {
	for prefix, labels := range map[string]map[string]string{
		"node.labels.":   n.Spec.Labels,
		"engine.labels.": n.Description.Engine.Labels,
	} {
		if len(key) > len(prefix) && strings.EqualFold(key[:len(prefix)], prefix) {
			return labels[key[len(prefix):]], true
		}
	}
	return "", false
}
