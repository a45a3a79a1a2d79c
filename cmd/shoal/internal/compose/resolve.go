package compose

import (
	"maps"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v3"
)

// resolve makes one document of the sources, by the rules of the Compose specification. File by file, it substitutes
// the variables (variables.go), obeys the tags !reset and !override, and merges the rest into the files before it
// (merge.go). See ADR 34.
func (a *adapter) resolve() {
	merged := map[string]any{}
	for i := range a.sources {
		file := &a.sources[i]
		a.noteOrder(merged, file.dict)
		applyTags(file.root, file.dict, merged)
		a.prepare(file, a.substitute)
		a.mergeFile(merged, *file)
	}

	tidy(merged, "")
	a.files = []map[string]any{merged}
	a.resolved = cloneValue(merged)
}

// prepare does to a file what depends on no other file.
func (a *adapter) prepare(file *sourceFile, substitute substitution) {
	delete(file.dict, "version") // Compose ignores it too; the loader's newest schema is a superset
	dropProjectName(file.dict)
	if !a.SkipInterpolation {
		a.substituteAll(*file, file.dict, substitute)
	}

	convertSections(file.dict)
}

// applyTags removes from base what the node tags with !reset or !override. own is the node's value, and is returned
// without what it resets.
func applyTags(node *yaml.Node, own any, base map[string]any) any {
	switch own := own.(type) {
	case map[string]any:
		seen := map[string]bool{}
		for k, v := range mappingPairs(node) {
			if _, ok := own[k.Value]; !ok || seen[k.Value] {
				continue
			}

			seen[k.Value] = true
			v = resolveNode(v)
			switch {
			case isReset(v):
				delete(base, k.Value)
				delete(own, k.Value)
				continue
			case v.Tag == "!override":
				delete(base, k.Value)
			}

			own[k.Value] = applyTags(v, own[k.Value], mappingAt(base, k.Value))
		}
	case []any:
		kept := []any{}
		for i, element := range own {
			if _, v := findEntry(node, strconv.Itoa(i)); v == nil || !isReset(resolveNode(v)) {
				kept = append(kept, applyTags(v, element, nil))
			}
		}

		return kept
	}

	return own
}

// isReset reports whether the node has the tag !reset, or overrides with nothing.
func isReset(n *yaml.Node) bool {
	plain := n.Kind == yaml.ScalarNode && n.Style == yaml.TaggedStyle
	return n.Tag == "!reset" || n.Tag == "!override" && plain && slices.Contains([]string{"", "~", "null"}, n.Value)
}

// cloneValue returns a deep copy of a decoded YAML value.
func cloneValue[T any](v T) T {
	switch v := any(v).(type) {
	case map[string]any:
		out := maps.Clone(v)
		for key, e := range out {
			out[key] = cloneValue(e)
		}

		return any(out).(T)
	case []any:
		out := slices.Clone(v)
		for i, e := range out {
			out[i] = cloneValue(e)
		}

		return any(out).(T)
	}

	return v
}
