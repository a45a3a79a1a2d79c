// Package compat translates requests and responses between the current Engine API and older versions.
//
// Two tables list the fields that were added or removed in each version. The package rewrites JSON text, because
// github.com/moby/moby/api has types only for the newest version. Clients of that version incur no cost.
package compat

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
)

// Version is a version of the Engine API.
type Version struct{ Major, Minor int }

// The range of supported versions. Newest matches the API types in go.mod. Oldest is the first with Swarm mode.
var (
	Newest = Version{1, 57}
	Oldest = Version{1, 24}
)

// Parse parses a version such as "1.56". As in Docker, missing and non-numeric parts are 0, and a third part is
// ignored.
func Parse(s string) Version {
	parts := strings.SplitN(s, ".", 3)
	v := Version{Major: parseNumber(parts[0])}
	if len(parts) > 1 {
		v.Minor = parseNumber(parts[1])
	}
	return v
}

func parseNumber(s string) int {
	n, err := strconv.Atoi(s)
	if err != nil || n < 0 {
		return 0
	}
	return n
}

// Less reports whether v is older than w.
func (v Version) Less(w Version) bool {
	return v.Major < w.Major || v.Major == w.Major && v.Minor < w.Minor
}

func (v Version) String() string { return fmt.Sprintf("%d.%d", v.Major, v.Minor) }

// rule describes how one field differs in API versions older than below.
type rule struct {
	below Version
	route string // method and pattern, as in the route table of package httpapi
	op    operation
	// path is a dot-separated field path. "*" matches every element of an array or value of an object.
	path  string
	other string // for opCopy and opMove: the other field's path, relative to the object that holds the field
	value any    // for opDefault and opSet
}

// operation is the change that a rule makes to its field.
type operation int

// No operation creates a missing parent object.
const (
	opDrop    operation = iota // the field did not exist: remove it
	opDefault                  // the field was always there: add it if it is missing or null
	opSet                      // the field always had this value
	opCopy                     // the field had this other field's value
	opMove                     // the list is now at this other field, which wins unless it is empty
)

// Response converts a response body from the newest version to v. body must be valid JSON.
func Response(route string, v Version, body []byte) ([]byte, error) {
	return applyRules(responseRules, route, v, body)
}

// Request removes the fields that did not exist in v from a request body, since a server of that version would have
// ignored them. It also moves fields to their current place.
func Request(route string, v Version, body []byte) ([]byte, error) {
	if err := json.Unmarshal(body, new(json.RawMessage)); err != nil {
		return nil, fmt.Errorf("reading the body of %s for API version %s: %w", route, v, err)
	}
	return applyRules(requestRules, route, v, body)
}

// HasRequestRules reports whether [Request] has any rules for the route at v. If not, the caller need not buffer the
// body.
func HasRequestRules(route string, v Version) bool {
	for i := range requestRules {
		if r := &requestRules[i]; r.route == route && v.Less(r.below) {
			return true
		}
	}
	return false
}

func applyRules(rules []rule, route string, v Version, body []byte) ([]byte, error) {
	if !v.Less(Newest) {
		return body, nil
	}

	var doc *node
	for i := range rules {
		r := &rules[i]
		if r.route != route || !v.Less(r.below) {
			continue
		}

		if doc == nil {
			doc = &node{text: bytes.TrimSpace(body)}
		}

		value, err := json.Marshal(r.value)
		if err != nil {
			return nil, fmt.Errorf("the rule for %s of %s: %w", r.path, route, err)
		}

		applyRule(doc, strings.Split(r.path, "."), r, value)
	}

	if doc == nil {
		return body, nil
	}

	return append(doc.appendTo(make([]byte, 0, len(body)+len(body)/8)), '\n'), nil
}

// applyRule applies r at path below n. value is r.value encoded as JSON.
func applyRule(n *node, path []string, r *rule, value []byte) {
	if path[0] == "*" {
		n.expand()
		for _, p := range n.members {
			applyRule(p.value, path[1:], r, value)
		}

		return
	}

	if !n.isObject() {
		return
	}

	name := path[0]
	if len(path) > 1 {
		if next := n.get(name); next != nil {
			applyRule(next, path[1:], r, value)
		}

		return
	}

	switch r.op {
	case opDrop:
		n.drop(name)
	case opSet:
		n.set(name, &node{text: value})
	case opDefault:
		if n.get(name) == nil {
			n.set(name, &node{text: value})
		}
	case opMove:
		moveList(n, name, r.other)
	case opCopy:
		from := n
		for _, p := range strings.Split(r.other, ".") {
			from = from.get(p)
			if from == nil {
				return
			}
		}

		if n.get(name) == nil {
			n.set(name, from)
		}
	}
}

// moveList moves n's field to dest, a path of the form PARENT.FIELD, unless dest has elements of its own.
func moveList(n *node, name, dest string) {
	parentName, field, _ := strings.Cut(dest, ".")
	list, parent := n.get(name), n.get(parentName)
	n.drop(name)
	if list == nil || parent == nil || !parent.isObject() {
		return
	}

	if existing := parent.get(field); existing != nil {
		existing.expand()
		if len(existing.members) > 0 {
			return
		}
	}

	parent.set(field, list)
}
