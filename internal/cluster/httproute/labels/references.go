package labels

import (
	"maps"
	"slices"
	"strings"
)

// FileReferences returns the middlewares of a [File] that the routers and chains name, sorted.
func (d *Definitions) FileReferences() []string {
	var names []string
	for r := range maps.Values(d.Routers) {
		names = append(names, r.Middlewares...)
	}
	for m := range maps.Values(d.Middlewares) {
		if m.Chain != nil {
			names = append(names, m.Chain.Middlewares...)
		}
	}

	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(n string) bool { return !strings.HasSuffix(n, FileSuffix) })
}
