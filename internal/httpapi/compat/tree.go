package compat

import (
	"bytes"
	"encoding/json"
	"slices"
)

// node is a lazily parsed JSON value. Only the values that rules inspect are expanded, so a long container list costs
// little more for an old client than for a new one. The text must be valid JSON.
type node struct {
	text  []byte // the raw value; nil once expanded
	parts []part // the members of an expanded array or object, in order
	array bool
}

// member is an object field or an array element.
type part struct {
	name  []byte // with its quotes; nil in an array
	value *node
}

func (p part) is(name string) bool {
	if bytes.IndexByte(p.name, '\\') >= 0 {
		var s string
		return json.Unmarshal(p.name, &s) == nil && s == name
	}
	return len(p.name) == len(name)+2 && string(p.name[1:len(p.name)-1]) == name
}

// expand splits an array or object into its members. It does nothing for other values.
func (n *node) open() {
	t := n.text
	if t == nil || t[0] != '{' && t[0] != '[' {
		return
	}

	n.text, n.array = nil, t[0] == '['
	for i := space(t, 1); t[i] != '}' && t[i] != ']'; {
		var p part
		if !n.array {
			end := skip(t, i)
			p.name = t[i:end]
			i = space(t, space(t, end)+1) // skip the colon
		}

		end := skip(t, i)
		p.value = &node{text: t[i:end]}
		n.parts = append(n.parts, p)
		if i = space(t, end); t[i] == ',' {
			i = space(t, i+1)
		}
	}
}

// isObject expands n and reports whether it is an object.
func (n *node) object() bool {
	n.open()
	return n.text == nil && !n.array
}

// get returns the value of a field, or nil if it is missing or null. Among duplicates the last one wins.
func (n *node) get(name string) *node {
	if !n.object() {
		return nil
	}

	for _, p := range slices.Backward(n.parts) {
		if p.is(name) {
			if string(p.value.text) == "null" {
				return nil
			}

			return p.value
		}
	}

	return nil
}

func (n *node) drop(name string) {
	n.parts = slices.DeleteFunc(n.parts, func(p part) bool { return p.is(name) })
}

func (n *node) set(name string, v *node) {
	quoted, _ := json.Marshal(name) // a string always marshals
	n.drop(name)
	n.parts = append(n.parts, part{quoted, v})
}

// appendTo appends the JSON encoding of n to b.
func (n *node) appendTo(b []byte) []byte {
	if n.text != nil {
		return append(b, n.text...)
	}

	ends := "{}"
	if n.array {
		ends = "[]"
	}

	b = append(b, ends[0])
	for i, p := range n.parts {
		if i > 0 {
			b = append(b, ',')
		}

		if !n.array {
			b = append(append(b, p.name...), ':')
		}

		b = p.value.appendTo(b)
	}

	return append(b, ends[1])
}

// skipSpace returns the index of the first non-whitespace byte at or after i.
func space(t []byte, i int) int {
	for i < len(t) && (t[i] == ' ' || t[i] == '\t' || t[i] == '\n' || t[i] == '\r') {
		i++
	}
	return i
}

// skipValue returns the index just past the value that starts at i.
func skip(t []byte, i int) int {
	for depth := 0; i < len(t); {
		switch t[i] {
		case '"':
			for i++; t[i] != '"'; i++ {
				if t[i] == '\\' {
					i++
				}
			}

			i++
		case '{', '[':
			depth++
			i++
		case '}', ']':
			depth--
			i++
		default:
			i++
			if depth > 0 {
				continue
			}

			for i < len(t) && bytes.IndexByte([]byte(",]} \t\n\r"), t[i]) < 0 { // a number, true, false or null
				i++
			}
		}

		if depth == 0 {
			break
		}
	}

	return i
}
