package mutants

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// yamlWalker changes one node of a document at a time, records the result, and undoes the change.
type yamlWalker struct {
	*collector
	document yaml.Node
	err      error // the first
}

func (c *collector) mutateYAML(text string) error {
	w := yamlWalker{collector: c}
	if err := yaml.Unmarshal([]byte(text), &w.document); err != nil {
		return err
	}

	for _, root := range w.document.Content {
		w.visit(root, nil, "")
	}
	return w.err
}

// visit mutates n and what it contains. key is the nearest key above it.
func (w *yamlWalker) visit(n *yaml.Node, path []string, key string) {
	switch n.Kind {
	case yaml.MappingNode:
		for i := 0; i < len(n.Content); i += 2 {
			name, value := n.Content[i].Value, n.Content[i+1]
			inner := append(slices.Clone(path), name)
			w.try(n, without(n, i, i+2), inner, "delete", append(listNames(value), name)...)
			w.try(n.Content[i], withValue(n.Content[i], misspell(name)), inner, "misspell the key", name, misspell(name))
			w.visit(value, inner, name)
		}
	case yaml.SequenceNode:
		for i, item := range n.Content {
			inner := append(slices.Clone(path), strconv.Itoa(i))
			w.try(n, without(n, i, i+1), inner, "delete", append(listNames(item), key)...)
			w.visit(item, inner, key)
		}
	case yaml.ScalarNode:
		for _, e := range editValue(n.Value) {
			if e.value != n.Value {
				w.try(n, withValue(n, e.value), path, e.change, append(e.clues, key)...)
			}
		}
	}
}

// try records the document with changed in the place of n.
func (w *yamlWalker) try(n *yaml.Node, changed yaml.Node, path []string, change string, clues ...string) {
	original := *n
	*n = changed
	text, err := yaml.Marshal(&w.document)
	*n = original

	w.err = cmp.Or(w.err, err)
	w.add(strings.Join(path, "."), change, string(text), clues...)
}

// listNames returns the names by which a message may refer to n: its anchor, its keys, or the words of its values.
func listNames(n *yaml.Node) (names []string) {
	if n.Anchor != "" {
		names = append(names, n.Anchor)
	}
	for i, inner := range n.Content {
		if n.Kind == yaml.SequenceNode || i%2 == 0 {
			names = append(names, listNames(inner)...)
		}
	}
	return append(names, wordPattern.FindAllString(n.Value, -1)...)
}

func without(n *yaml.Node, from, to int) yaml.Node {
	changed := *n
	changed.Content = slices.Concat(n.Content[:from], n.Content[to:])
	return changed
}

func withValue(n *yaml.Node, value string) yaml.Node {
	changed := *n
	changed.Value = value
	changed.Tag = "" // the type follows from the new text, as if a person had typed it
	return changed
}
