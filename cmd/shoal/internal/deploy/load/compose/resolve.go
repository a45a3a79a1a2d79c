package compose

import (
	"maps"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v3"
)

// resolve makes one document of the given files, by the rules of the Compose specification.
func (a *adapter) resolve() {
	merged := a.mergeFiles(a.given, nil)
	tidy(merged, "")
	a.files = []map[string]any{merged}
	a.resolved = cloneValue(merged)
}

// mergeFiles returns one document of a project's files. File by file, it obeys the tags !reset and !override, expands
// the rest, and merges it into the files before it (merge.go). chain holds the files that include the project.
func (a *adapter) mergeFiles(files []sourceFile, chain []string) map[string]any {
	merged := map[string]any{}
	for _, file := range files {
		a.scope = file.scope
		file.dict = cloneValue(file.written)
		a.noteOrder(merged, file.dict)
		applyTags(file.root, file.dict, merged)
		a.mergeFile(merged, a.expandFile(file, chain))
	}

	return merged
}

// expandFile returns the content of a file with its variables substituted (variables.go), merged into the projects
// that it includes (include.go) and the services that it extends (extends.go). It adds all of them to a.sources.
func (a *adapter) expandFile(file sourceFile, chain []string) map[string]any {
	a.prepare(&file)
	doc := a.readIncludes(file, append(slices.Clip(chain), file.name))
	applyTags(file.root, cloneValue(file.written), doc)

	own := cloneValue(file.dict)
	delete(own, "include")
	a.applyExtends(file, own, doc)
	a.sources = append(a.sources, file)
	a.mergeFile(doc, own)
	return doc
}

// prepare does to a file what depends on no other file.
func (a *adapter) prepare(file *sourceFile) {
	delete(file.dict, "version") // Compose ignores it too; the loader's newest schema is a superset
	a.dropProjectName(file)
	a.notePWDSources(file)
	switch {
	case a.SkipInterpolation:
	case a.readsAsDocker:
		a.substituteAll(*file, file.dict, a.substituteAsDocker)
	default:
		a.substituteAll(*file, file.dict, a.substitute)
	}

	convertSections(file.dict)
	a.rebasePaths(file.dict, file.scope.dir)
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
