package httpapi

import (
	"slices"
	"strings"

	"github.com/distribution/reference"

	"shoal.dev/shoal/internal/engine"
)

// objectFilters lists the event filters that name an object. As in Docker they ignore the event's type, so
// container=NAME also matches a volume with that name.
var objectFilters = []string{
	"config",
	"container",
	"daemon",
	"network",
	"node",
	"plugin",
	"secret",
	"service",
	"volume",
}

// checkEventFilters rejects unknown filters.
func checkEventFilters(filters map[string][]string) error {
	for k := range filters {
		if !slices.Contains(objectFilters, k) &&
			!slices.Contains([]string{"event", "image", "label", "scope", "type"}, k) {
			return invalidArgument("invalid filter '%s'", k)
		}
	}
	return nil
}

// eventMatches reports whether e matches all filters. Any one value satisfies a filter, except that all labels must
// match.
func eventMatches(e engine.Event, filters map[string][]string) bool {
	for k, values := range filters {
		ok := false
		switch k {
		case "type":
			ok = slices.Contains(values, e.Type)
		case "scope":
			ok = slices.Contains(values, eventScope(e))
		case "event":
			ok = actionMatches(e.Action, values)
		case "image":
			ok = imageMatches(e, values)
		case "label":
			ok = !slices.ContainsFunc(values, func(v string) bool {
				name, want, exact := strings.Cut(v, "=")
				have, found := e.Attributes[name]
				return !found || exact && have != want
			})
		default: // objectFilters match a prefix of the ID or name
			ok = slices.ContainsFunc(values, func(v string) bool {
				return strings.HasPrefix(e.ID, v) || strings.HasPrefix(e.Attributes["name"], v)
			})
		}

		if !ok {
			return false
		}
	}

	return true
}

// actionMatches reports whether action equals one of values. If values names an action that carries details, as in
// "exec_start: sh -c x", prefixes match too.
func actionMatches(action string, values []string) bool {
	if slices.Contains(values, action) {
		return true
	}

	hasDetails := func(v string) bool { return v == "health_status" || v == "exec_create" || v == "exec_start" }
	if !slices.ContainsFunc(values, hasDetails) {
		return false
	}
	return slices.ContainsFunc(values, func(v string) bool { return strings.HasPrefix(action, v) })
}

// imageMatches reports whether values has the ID or name of the event's image, with or without its tag.
func imageMatches(e engine.Event, values []string) bool {
	name := e.Attributes["image"]
	if e.Type == "image" {
		name = e.Attributes["name"]
	}
	return slices.ContainsFunc([]string{e.ID, name, withoutTag(e.ID), withoutTag(name)}, func(s string) bool {
		return s != "" && slices.Contains(values, s)
	})
}

// withoutTag returns an image's familiar name without tag or digest.
func withoutTag(name string) string {
	ref, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return name
	}
	return reference.FamiliarName(ref)
}

func eventScope(e engine.Event) string {
	if e.Scope == "" {
		return "local"
	}
	return e.Scope
}
