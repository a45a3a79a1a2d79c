// Package compat makes requests and responses of today's Engine API into those of an older version and back.
//
// It decides nothing but what stands in its two tables: which fields a version did not know, and which ones it had
// that are gone. It works on JSON text, because the types of package github.com/moby/moby/api are those of the newest
// version only. A caller that speaks the newest version costs nothing.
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

// The versions that are served. The newest is that of the types in go.mod; the oldest is the first one with Swarm mode
// as it still is.
var (
	Newest = Version{1, 56}
	Oldest = Version{1, 24}
)

// Parse reads "1.56". Parts that are missing are 0; a third one and what is no number count for nothing, as in Docker.
func Parse(s string) Version {
	parts := strings.SplitN(s, ".", 3)
	v := Version{Major: number(parts[0])}
	if len(parts) > 1 {
		v.Minor = number(parts[1])
	}
	return v
}

func number(s string) int {
	n, err := strconv.Atoi(s)
	if err != nil || n < 0 {
		return 0
	}
	return n
}

// Less says whether v is older than w.
func (v Version) Less(w Version) bool {
	return v.Major < w.Major || v.Major == w.Major && v.Minor < w.Minor
}

func (v Version) String() string { return fmt.Sprintf("%d.%d", v.Major, v.Minor) }

// A Rule is one difference. It holds for versions below Below.
type Rule struct {
	Below Version
	Route string // method and pattern, as in the route table of package httpapi
	Do    Op
	// Path names fields, separated by dots; "*" is every element of an array or every value of an object.
	Path string
	From string // of Copy: the field that is copied, in the same object as the last element of Path
	With any    // of Default and Set: the value
}

// Op is what a rule does to the field that its path names.
type Op int

// The operations. None of them makes the object that should hold the field.
const (
	Drop    Op = iota // the field did not exist: remove it
	Default           // the field was always there: add it if it is missing or null
	Set               // the field always had this value
	Copy              // the field had this other field's value
)

// Response makes the body of a response of the newest version, which is valid JSON, into one of v.
func Response(route string, v Version, body []byte) ([]byte, error) {
	return apply(responseRules, route, v, body)
}

// Request takes out of a request's body what v did not know, so that it is ignored as the old server ignored it.
func Request(route string, v Version, body []byte) ([]byte, error) {
	if err := json.Unmarshal(body, new(json.RawMessage)); err != nil {
		return nil, fmt.Errorf("reading the body of %s for API version %s: %w", route, v, err)
	}
	return apply(requestRules, route, v, body)
}

// Touches says whether a request to the route has rules at v, so that a caller need not keep the body otherwise.
func Touches(route string, v Version) bool {
	for i := range requestRules {
		if r := &requestRules[i]; r.Route == route && v.Less(r.Below) {
			return true
		}
	}
	return false
}

func apply(rules []Rule, route string, v Version, body []byte) ([]byte, error) {
	if !v.Less(Newest) {
		return body, nil
	}

	var doc *node
	for i := range rules {
		r := &rules[i]
		if r.Route != route || !v.Less(r.Below) {
			continue
		}

		if doc == nil {
			doc = &node{text: bytes.TrimSpace(body)}
		}

		with, err := json.Marshal(r.With)
		if err != nil {
			return nil, fmt.Errorf("the rule for %s of %s: %w", r.Path, route, err)
		}

		walk(doc, strings.Split(r.Path, "."), r, with)
	}

	if doc == nil {
		return body, nil
	}

	return append(doc.appendTo(make([]byte, 0, len(body)+len(body)/8)), '\n'), nil
}

// walk does what a rule says below a value. with is the text of the rule's own value.
func walk(n *node, path []string, r *Rule, with []byte) {
	if path[0] == "*" {
		n.open()
		for _, p := range n.parts {
			walk(p.value, path[1:], r, with)
		}

		return
	}

	if !n.object() {
		return
	}

	name := path[0]
	if len(path) > 1 {
		if next := n.get(name); next != nil {
			walk(next, path[1:], r, with)
		}

		return
	}

	switch r.Do {
	case Drop:
		n.drop(name)
	case Set:
		n.set(name, &node{text: with})
	case Default:
		if n.get(name) == nil {
			n.set(name, &node{text: with})
		}
	case Copy:
		from := n
		for _, p := range strings.Split(r.From, ".") {
			if from = from.get(p); from == nil {
				return
			}
		}

		if n.get(name) == nil {
			n.set(name, from)
		}
	}
}
