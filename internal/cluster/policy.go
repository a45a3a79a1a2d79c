package cluster

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/reach"
)

// KindPolicy is what an admin allows a pattern of stacks.
const KindPolicy Kind = "policy"

// LabelPolicy lists the settings that a policy has added to a service, so that the next policy can replace them.
const LabelPolicy = "shoal.policy"

// PolicyNone, as the only host name, port or host path of a policy, allows none.
const PolicyNone = "none"

// PolicyHostPaths names the only [PolicySetting] that grants something. Unset, it means none instead of any.
const PolicyHostPaths = "host-paths"

const (
	maxPolicyEntries     = 100
	maxPolicyEntryLength = 255
)

// PolicySpec holds what the stacks of a pattern may use. An empty field restricts nothing, and grants nothing.
type PolicySpec struct {
	// Stacks is a stack's name, or the start of names and a star. No two policies cover one stack.
	Stacks string
	// Default holds the limits of a task that has none of its own.
	Default Amounts `json:",omitzero"`
	// Total bounds the sum of the limits of all tasks of all these stacks.
	Total Amounts `json:",omitzero"`
	// Constraints must all be met by a node that runs a task or a build.
	Constraints []string `json:",omitempty"`
	// Hosts lists the host names that routes may have. *.example.com stands for all names below example.com.
	Hosts []string `json:",omitempty"`
	// Ports lists the ports, and ranges such as 8000-8099, that may be published.
	Ports []string `json:",omitempty"`
	// Egress is the default and the widest value of [LabelEgress]. It also binds builds.
	Egress string `json:",omitempty"`
	// HostPaths lists the nodes' files and folders that the stacks' operators may mount, as in /srv/media:ro or
	// /srv/uploads:rw. Previews get none of them. A request without the field keeps the list, and ["none"] empties it.
	HostPaths []string `json:",omitempty"`
}

// Policy is the record of a [PolicySpec]. It has no state part.
type Policy struct {
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Spec PolicySpec
}

func (*Policy) Kind() Kind                 { return KindPolicy }
func (p *Policy) Key() string              { return p.Spec.Stacks }
func (p *Policy) GetMeta() *swarm.Meta     { return &p.Meta }
func (p *Policy) GetStateVersion() *uint64 { return &p.StateVersion }
func (p *Policy) Clone() Object            { return deepCopy(p) }
func (*Policy) MergeState(Object)          {}

// Covers reports whether the policy is for the stack or, given a pattern, for all its stacks.
func (s *PolicySpec) Covers(stack string) bool {
	prefix, isPattern := strings.CutSuffix(s.Stacks, "*")
	return stack != "" && (stack == s.Stacks || isPattern && strings.HasPrefix(stack, prefix))
}

// Overlaps reports whether the policy is for any stack of the pattern.
func (s *PolicySpec) Overlaps(pattern string) bool {
	return s.Covers(pattern) || OperatorOf(pattern).Covers(s.Stacks)
}

// AllowsNode reports whether the node meets the policy's constraints.
func (s *PolicySpec) AllowsNode(n *Node) bool { return MatchConstraints(s.Constraints)(n) }

// ListsHost reports whether Hosts has the name, which must be in lower case.
func (s *PolicySpec) ListsHost(host string) bool {
	return slices.ContainsFunc(s.Hosts, func(entry string) bool {
		suffix, isPattern := strings.CutPrefix(entry, "*")
		return entry != PolicyNone && (host == entry || isPattern && strings.HasSuffix(host, suffix))
	})
}

// ListsPort reports whether Ports has the port.
func (s *PolicySpec) ListsPort(port uint32) bool {
	return slices.ContainsFunc(s.Ports, func(entry string) bool {
		span, ok := reach.ParsePortRange(entry)
		return ok && span.First <= port && port <= span.Last
	})
}

// PolicySetting is a field of a policy for people to read. Its name is that of its flag.
type PolicySetting struct{ Name, Value string }

// Settings returns all fields but Stacks, in a fixed order. One that is not set has the value "".
func (s *PolicySpec) Settings() (all []PolicySetting) {
	add := func(name string, r Resource, amount int64) {
		setting := PolicySetting{Name: name + "-" + r.Name}
		if amount != 0 {
			setting.Value = r.Format(amount)
		}
		all = append(all, setting)
	}

	for _, r := range Resources {
		add("default", r, *r.In(&s.Default))
		add("total", r, *r.In(&s.Total))
	}

	return append(all,
		PolicySetting{"constraint", strings.Join(s.Constraints, ", ")},
		PolicySetting{"hosts", strings.Join(s.Hosts, ", ")},
		PolicySetting{"ports", strings.Join(s.Ports, ", ")},
		PolicySetting{"egress", s.Egress},
		PolicySetting{PolicyHostPaths, strings.Join(s.HostPaths, ", ")},
	)
}

// Normalized returns the spec in its stored form, or an error that names the first invalid value.
func (s *PolicySpec) Normalized() (PolicySpec, error) {
	out := *s
	if _, err := parseGrant(string(OperatorOf(s.Stacks))); err != nil {
		return out, invalidArgument("invalid pattern %q: give a stack, or a prefix such as 'shop-*'", s.Stacks)
	}

	for _, r := range Resources {
		if err := r.validate(*r.In(&s.Default), *r.In(&s.Total)); err != nil {
			return out, err
		}
	}

	var errs [5]error
	out.Constraints, errs[0] = normalizeEntries("constraint", s.Constraints, normalizeConstraint)
	out.Hosts, errs[1] = normalizeEntries("host name", s.Hosts, normalizeHostPattern)
	out.Ports, errs[2] = normalizeEntries("port", s.Ports, normalizePortSpan)
	out.Egress, errs[3] = normalizePolicyEgress(s.Egress)
	out.HostPaths, errs[4] = normalizeHostPaths(s.HostPaths)
	return out, cmp.Or(errs[:]...)
}

func normalizeEntries(kind string, entries []string, normalize func(string) (string, error)) (out []string, _ error) {
	if len(entries) > maxPolicyEntries {
		return nil, invalidArgument("%d %ss are too many: a policy may have %d", len(entries), kind, maxPolicyEntries)
	}

	for _, entry := range entries {
		normal, err := normalize(strings.TrimSpace(entry))
		switch {
		case len(entry) > maxPolicyEntryLength:
			return nil, invalidArgument("invalid %s %.40q…: it may have %d bytes", kind, entry, maxPolicyEntryLength)
		case err != nil:
			return nil, invalidArgument("invalid %s %q: %s", kind, entry, err)
		case normal == PolicyNone && len(entries) > 1:
			return nil, invalidArgument("invalid %s %q: it cannot stand beside others", kind, entry)
		case !slices.Contains(out, normal):
			out = append(out, normal)
		}
	}

	return out, nil
}

func normalizeConstraint(text string) (string, error) {
	c, err := ParseConstraint(text)
	return c.Expression(), err
}

var policyHost = regexp.MustCompile(`^(\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)*$`)

func normalizeHostPattern(text string) (string, error) {
	host := strings.ToLower(strings.TrimSuffix(text, "."))
	if !policyHost.MatchString(host) || host == "any" {
		return "", fmt.Errorf("give a name such as shop.example.com or *.example.com, or %s", PolicyNone)
	}
	return host, nil
}

func normalizePortSpan(text string) (string, error) {
	if span, ok := reach.ParsePortRange(text); (!ok || span.Protocol != "") && text != PolicyNone {
		return "", fmt.Errorf("give a number from 1 to 65535, a range such as 8000-8099, or %s", PolicyNone)
	}
	return text, nil
}

func normalizePolicyEgress(text string) (string, error) {
	if text == "" {
		return "", nil
	}

	egress, err := reach.ParseEgress(text)
	switch {
	case err != nil:
		return "", invalidArgument("invalid egress %.80q: %s", text, err)
	case egress == nil:
		return "", nil
	}
	return egress.String(), nil
}
