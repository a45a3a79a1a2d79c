package compat

import (
	"bytes"
	"encoding/json"
	"slices"
)

// node is a value of a JSON document. Rules look into few of them; the others stay the text that they are, so that an
// old client's list of a thousand containers costs hardly more than a new one's. The text must be valid.
type node struct {
	text  []byte // of a value that no rule has looked into; nil of one that was
	parts []part // of an array or object that was looked into, in their order
	array bool
}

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

// open takes a value apart, if it has parts.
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
			i = space(t, space(t, end)+1) // over the colon
		}

		end := skip(t, i)
		p.value = &node{text: t[i:end]}
		n.parts = append(n.parts, p)
		if i = space(t, end); t[i] == ',' {
			i = space(t, i+1)
		}
	}
}

// object says whether the value has fields. It takes it apart.
func (n *node) object() bool {
	n.open()
	return n.text == nil && !n.array
}

// get is the value of a field; nil if there is none, or if it is null. Of several of one name the last counts.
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
	quoted, _ := json.Marshal(name) // a string always has a text
	n.drop(name)
	n.parts = append(n.parts, part{quoted, v})
}

// appendTo writes the document.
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

// space is the index of the first byte from i on that is no white space.
func space(t []byte, i int) int {
	for i < len(t) && (t[i] == ' ' || t[i] == '\t' || t[i] == '\n' || t[i] == '\r') {
		i++
	}
	return i
}

// skip is the index behind the value that begins at i.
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
