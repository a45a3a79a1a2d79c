package control

import (
	"slices"
	"strconv"
	"strings"
)

// filters holds Docker list filters. A record must match every key, and any one value of a key.
type filters map[string][]string

// checkKeys rejects filters other than the given keys.
func (f filters) checkKeys(keys ...string) error {
	for k := range f {
		if !slices.Contains(keys, k) {
			return invalidArgument("invalid filter '%s'", k)
		}
	}
	return nil
}

// matchAny reports whether the key is unset or one of its values satisfies match.
func (f filters) matchAny(key string, match func(v string) bool) bool {
	return len(f[key]) == 0 || slices.ContainsFunc(f[key], match)
}

// matchLabels reports whether labels match all of the key's values, each "name" or "name=value".
func (f filters) matchLabels(key string, labels map[string]string) bool {
	for _, want := range f[key] {
		name, value, _ := strings.Cut(want, "=")
		have, ok := labels[name]
		if !ok || value != "" && have != value { // as in Docker, "name=" matches any value
			return false
		}
	}
	return true
}

func prefixOf(s string) func(string) bool {
	return func(v string) bool { return strings.HasPrefix(s, v) }
}

// enumValues returns the key's non-empty values in lower case. Each must be one of allowed.
func (f filters) enumValues(key string, allowed ...string) ([]string, error) {
	var out []string
	for _, v := range f[key] {
		w := strings.ToLower(v)
		switch {
		case w == "":
		case slices.Contains(allowed, w):
			out = append(out, w)
		default:
			return nil, invalidArgument("Invalid %s filter: '%s'", key, v)
		}
	}

	return out, nil
}

// matchesEnum reports whether wanted is empty or contains have.
func matchesEnum(wanted []string, have string) bool {
	return len(wanted) == 0 || slices.Contains(wanted, have)
}

// boolValue parses a boolean filter. It returns false if the key is unset.
func (f filters) boolValue(key string) (bool, error) {
	on := false
	for _, v := range f[key] {
		b, err := strconv.ParseBool(v)
		if err != nil {
			return false, invalidArgument("invalid filter '%s=%s'", key, v)
		}

		on = on || b
	}

	return on, nil
}
