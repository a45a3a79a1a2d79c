package compose

import (
	"iter"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// resolveNode unwraps document and alias nodes.
func resolveNode(n *yaml.Node) *yaml.Node {
	for n != nil {
		switch {
		case n.Kind == yaml.DocumentNode && len(n.Content) > 0:
			n = n.Content[0]
		case n.Kind == yaml.AliasNode:
			n = n.Alias
		default:
			return n
		}
	}

	return nil
}

// mappingPairs yields the keys and values of a mapping, and then those merged in with "<<", which they override. It
// yields nothing for other kinds of node.
func mappingPairs(n *yaml.Node) iter.Seq2[*yaml.Node, *yaml.Node] {
	return func(yield func(*yaml.Node, *yaml.Node) bool) { walkMapping(resolveNode(n), 0, yield) }
}

// maxMergeDepth limits the nesting of YAML merge keys.
const maxMergeDepth = 10

func walkMapping(n *yaml.Node, depth int, yield func(*yaml.Node, *yaml.Node) bool) bool {
	if n == nil || n.Kind != yaml.MappingNode || depth > maxMergeDepth {
		return true
	}

	var merged []*yaml.Node
	for i := 0; i+1 < len(n.Content); i += 2 {
		k, v := n.Content[i], n.Content[i+1]
		switch target := resolveNode(v); {
		case k.Tag != "!!merge":
			if !yield(k, v) {
				return false
			}
		case target != nil && target.Kind == yaml.SequenceNode:
			merged = append(merged, target.Content...)
		default:
			merged = append(merged, target)
		}
	}

	for _, m := range merged {
		if !walkMapping(resolveNode(m), depth+1, yield) {
			return false
		}
	}

	return true
}

// findEntry returns the key and value nodes for key in a mapping. In a sequence, key is an index, an element's
// text or the name in its NAME=value, and the element is returned as both. It returns nil, nil for no match.
func findEntry(n *yaml.Node, key string) (k, v *yaml.Node) {
	n = resolveNode(n)
	if n != nil && n.Kind == yaml.SequenceNode {
		if i, err := strconv.Atoi(key); err == nil && i >= 0 && i < len(n.Content) {
			return n.Content[i], n.Content[i]
		}

		for _, v := range n.Content {
			v = resolveNode(v)
			if v != nil && v.Kind == yaml.ScalarNode && (v.Value == key || strings.HasPrefix(v.Value, key+"=")) {
				return v, v
			}
		}

		return nil, nil
	}

	for k, v := range mappingPairs(n) {
		if k.Value == key {
			return k, v
		}
	}

	return nil, nil
}
