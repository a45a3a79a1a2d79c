package compose

import (
	"fmt"
	"iter"
	"slices"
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

// maxMappingNodes is the number of keys and values above which a mapping is split.
const maxMappingNodes = 200

// splitLargeMapping rewrites a large mapping as a merge ("<<") of small ones, which means the same. The decoder
// compares each key of a mapping with each other key, and would take seconds for 50,000 variables.
func splitLargeMapping(n *yaml.Node) error {
	if n.Kind != yaml.MappingNode || len(n.Content) <= maxMappingNodes {
		return nil
	}

	var own, merged []*yaml.Node
	lines := map[string]int{}
	for pair := range slices.Chunk(n.Content, 2) {
		key, value := pair[0], pair[1]
		if line, isRepeated := lines[key.Value]; isRepeated {
			return fmt.Errorf("yaml: line %d: mapping key %q already defined at line %d", key.Line, key.Value, line)
		}
		lines[key.Value] = key.Line

		switch {
		case key.Tag != "!!merge":
			own = append(own, key, value)
		case value.Kind == yaml.SequenceNode:
			merged = value.Content
		default:
			merged = []*yaml.Node{value}
		}
	}

	parts := &yaml.Node{Kind: yaml.SequenceNode}
	for part := range slices.Chunk(own, maxMappingNodes) {
		parts.Content = append(parts.Content, &yaml.Node{Kind: yaml.MappingNode, Content: part})
	}
	parts.Content = append(parts.Content, merged...) // an earlier part wins
	n.Content = []*yaml.Node{{Kind: yaml.ScalarNode, Tag: "!!merge", Value: "<<"}, parts}
	return nil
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

// entryIndex holds the keys and values of mappings, so that a finding for each of many keys takes linear time.
type entryIndex map[*yaml.Node]map[string][2]*yaml.Node

// find is [findEntry] with an index.
func (x entryIndex) find(n *yaml.Node, key string) (k, v *yaml.Node) {
	n = resolveNode(n)
	if n == nil || n.Kind != yaml.MappingNode {
		return findEntry(n, key)
	}

	if x[n] == nil {
		x[n] = map[string][2]*yaml.Node{}
		for k, v := range mappingPairs(n) {
			if _, isOverridden := x[n][k.Value]; !isOverridden {
				x[n][k.Value] = [2]*yaml.Node{k, v}
			}
		}
	}
	return x[n][key][0], x[n][key][1]
}
