package dryrun

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// diffFields returns the JSON paths at which two specs differ, sorted. Empty and absent values are equal, as they are
// in every spec.
func diffFields(from, to any) ([]shoalapi.DryRunField, error) {
	a, err := flattenJSON(from)
	if err != nil {
		return nil, err
	}

	b, err := flattenJSON(to)
	if err != nil {
		return nil, err
	}

	var out []shoalapi.DryRunField
	paths := maps.Clone(a)
	maps.Copy(paths, b)
	for _, p := range slices.Sorted(maps.Keys(paths)) {
		if a[p] != b[p] {
			out = append(out, shoalapi.DryRunField{Path: p, From: a[p], To: b[p]})
		}
	}

	return out, nil
}

// flattenJSON returns the leaves of v's JSON encoding, keyed by path.
func flattenJSON(v any) (map[string]string, error) {
	if v == nil {
		return map[string]string{}, nil
	}

	text, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}

	dec := json.NewDecoder(bytes.NewReader(text))
	dec.UseNumber()
	var tree any
	if err := dec.Decode(&tree); err != nil {
		return nil, err
	}

	out := map[string]string{}
	flattenInto(out, "", tree)
	return out, nil
}

func flattenInto(out map[string]string, path string, v any) {
	switch v := v.(type) {
	case nil:
	case map[string]any:
		for k, x := range v {
			flattenInto(out, joinPath(path, k), x)
		}
	case []any:
		seen := map[string]int{}
		for i, x := range v {
			name, value := nameElement(i, x)
			if strings.HasSuffix(path, ".Constraints") { // "a==b" is no variable
				name, value = strconv.Itoa(i), x
			}

			// Number elements that share a name.
			if n := seen[name]; n > 0 {
				seen[name]++
				name += "#" + strconv.Itoa(n+1)
			} else {
				seen[name] = 1
			}

			flattenInto(out, path+"["+name+"]", value)
		}
	case string:
		if v != "" {
			out[path] = v
		}
	default: // a number or a boolean
		out[path] = fmt.Sprint(v)
	}
}

func joinPath(path, key string) string {
	if path == "" {
		return key
	}
	return path + "." + key
}

// identityFields lists the fields that can identify a list element, in order of preference.
var identityFields = []string{"Target", "TargetPort", "SecretName", "ConfigName", "Name", "Subnet"}

// nameElement returns a stable name for a list element, so that an insertion does not show up as a change to all
// later elements. Environment variables go by their key. Elements of ordered lists, such as arguments, go by their
// index.
func nameElement(i int, v any) (name string, value any) {
	switch v := v.(type) {
	case string:
		k, val, ok := strings.Cut(v, "=")
		isEnvVar := ok && k != "" && !strings.HasPrefix(k, "-") && !strings.ContainsAny(k, " /")
		if isEnvVar {
			if val == "" {
				return k, `""`
			}

			return k, val
		}
	case map[string]any:
		if file, ok := v["File"].(map[string]any); ok && file["Name"] != nil {
			return fmt.Sprint(file["Name"]), v
		}

		for _, n := range identityFields {
			if x, ok := v[n]; ok && x != "" {
				if proto, ok := v["Protocol"]; ok && n == "TargetPort" {
					return fmt.Sprintf("%v/%v", x, proto), v
				}

				return fmt.Sprint(x), v
			}
		}
	}

	return strconv.Itoa(i), v
}
