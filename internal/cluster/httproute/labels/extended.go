package labels

import (
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// IsExtended reports whether version 0.2.0 would refuse or overlook one of the labels.
func (d *Definitions) IsExtended() bool {
	for _, r := range d.Routers {
		rule, _ := httproute.ParseRule(r.Rule) // Parse has checked it
		if rule.Extended || new(*r).setSchemes(EntryPoints{}) != nil {
			return true
		}
	}
	for _, s := range d.Services {
		if s.LoadBalancer.HealthCheck != nil || s.LoadBalancer.ResponseForwarding != nil {
			return true
		}
	}
	for _, m := range d.Middlewares {
		if m.IsExtended() {
			return true
		}
	}

	return d.RawPath || len(d.Ignored) > 0 || len(d.FileReferences()) > 0
}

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
