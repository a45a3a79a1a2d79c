package labels

import (
	"maps"
	"strings"
)

// OfRoutes returns the labels that define routes. It omits shoal.edge, which hides them only from the edge.
func OfRoutes(all map[string]string) map[string]string {
	out := maps.Clone(all)
	maps.DeleteFunc(out, func(key, _ string) bool {
		lower := strings.ToLower(key)
		// Two spellings of traefik.enable could disagree, so routes count whether they are enabled or not.
		return key != HTTP && !strings.HasPrefix(lower, "traefik.") || lower == "traefik.enable"
	})
	return out
}

// Claimed returns the routes that the edge or Traefik may read from a service's labels. If these are invalid, it
// returns only their rules, and isPartial is true.
func Claimed(all map[string]string) (defs *Definitions, isPartial bool) {
	if defs, err := Parse(OfRoutes(all)); err == nil {
		return defs, false
	}
	return ParseRules(OfRoutes(all)), true
}
