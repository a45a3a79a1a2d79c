package compat

import (
	"bytes"
	"encoding/json"
	"slices"
)

// node is a lazily parsed JSON value. Only the values that rules inspect are expanded, so a long container list costs
// little more for an old client than for a new one. The text must be valid JSON.
type node struct {
	text    []byte   // the raw value; nil once expanded
	members []member // the members of an expanded array or object, in order
	array   bool
}

// member is an object field or an array element.
type member struct {
	name  []byte // with its quotes; nil in an array
	value *node
}

func (m member) hasName(name string) bool {
	if bytes.IndexByte(m.name, '\\') >= 0 {
		var s string
		return json.Unmarshal(m.name, &s) == nil && s == name
	}
	return len(m.name) == len(name)+2 && string(m.name[1:len(m.name)-1]) == name
}

// expand splits an array or object into its members. It does nothing for other values.
func (n *node) expand() {
	t := n.text
	if t == nil || t[0] != '{' && t[0] != '[' {
		return
	}

	n.text = nil
	n.array = t[0] == '['
	for i := skipSpace(t, 1); t[i] != '}' && t[i] != ']'; {
		var m member
		if !n.array {
			end := skipValue(t, i)
			m.name = t[i:end]
			i = skipSpace(t, skipSpace(t, end)+1) // skip the colon
		}

		end := skipValue(t, i)
		m.value = &node{text: t[i:end]}
		n.members = append(n.members, m)
		i = skipSpace(t, end)
		if t[i] == ',' {
			i = skipSpace(t, i+1)
		}
	}
}

// isObject expands n and reports whether it is an object.
func (n *node) isObject() bool {
	n.expand()
	return n.text == nil && !n.array
}

// get returns the value of a field, or nil if it is missing or null. Among duplicates the last one wins.
func (n *node) get(name string) *node {
	if !n.isObject() {
		return nil
	}

	for _, m := range slices.Backward(n.members) {
		if m.hasName(name) {
			if string(m.value.text) == "null" {
				return nil
			}

			return m.value
		}
	}

	return nil
}

func (n *node) drop(name string) {
	n.members = slices.DeleteFunc(n.members, func(m member) bool { return m.hasName(name) })
}

func (n *node) set(name string, v *node) {
	quoted, _ := json.Marshal(name) // a string always marshals
	n.drop(name)
	n.members = append(n.members, member{quoted, v})
}

// appendTo appends the JSON encoding of n to b.
func (n *node) appendTo(b []byte) []byte {
	if n.text != nil {
		return append(b, n.text...)
	}

	brackets := "{}"
	if n.array {
		brackets = "[]"
	}

	b = append(b, brackets[0])
	for i, m := range n.members {
		if i > 0 {
			b = append(b, ',')
		}

		if !n.array {
			b = append(append(b, m.name...), ':')
		}

		b = m.value.appendTo(b)
	}

	return append(b, brackets[1])
}

// skipSpace returns the index of the first non-whitespace byte at or after i.
func skipSpace(t []byte, i int) int {
	for i < len(t) && (t[i] == ' ' || t[i] == '\t' || t[i] == '\n' || t[i] == '\r') {
		i++
	}
	return i
}

// skipValue returns the index just past the value that starts at i.
func skipValue(t []byte, i int) int {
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
