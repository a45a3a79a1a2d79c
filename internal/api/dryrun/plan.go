package dryrun

import (
	"cmp"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// defaults has the values that mean the same as no value, by path without the keys of elements.
var defaults = map[string]string{
	"Replicas":                     "1",
	"Mode.MaxConcurrent":           "1",
	"Mode.TotalCompletions":        "1",
	"Runtime":                      "container",
	"Init":                         "false",
	"ForceUpdate":                  "0",
	"Isolation":                    "default",
	"StopGracePeriod":              "10s",
	"Privileges.Seccomp.Mode":      "default",
	"Privileges.AppArmor.Mode":     "default",
	"EndpointMode":                 "vip",
	"Ports.PublishMode":            "ingress",
	"Mounts.Propagation":           "rprivate",
	"Secrets.UID":                  "0",
	"Secrets.GID":                  "0",
	"Secrets.Mode":                 "0444",
	"Configs.UID":                  "0",
	"Configs.GID":                  "0",
	"Configs.Mode":                 "0444",
	"RestartPolicy.Condition":      "any",
	"RestartPolicy.Delay":          "5s",
	"RestartPolicy.MaxAttempts":    "0",
	"UpdateConfig.Parallelism":     "1",
	"UpdateConfig.Monitor":         "5s",
	"UpdateConfig.FailureAction":   "pause",
	"UpdateConfig.Order":           "stop-first",
	"RollbackConfig.Parallelism":   "1",
	"RollbackConfig.Monitor":       "5s",
	"RollbackConfig.FailureAction": "pause",
	"RollbackConfig.Order":         "stop-first",
	"Scope":                        "swarm",
	"Driver.Name":                  "overlay",
	"IPAM.Driver.Name":             "default",
}

func (s setting) isSet() bool     { return s.value != "" || len(s.parts) > 0 }
func (s setting) isElement() bool { return strings.HasPrefix(s.name, "[") }

// key returns the key of s in [defaults], given that of its parent.
func (s setting) key(parent string) string {
	if s.isElement() {
		return parent
	}
	return joinPath(parent, s.name)
}

// path returns the path of s, given that of its parent.
func (s setting) path(parent string) string {
	if s.isElement() {
		return parent + s.name
	}
	return joinPath(parent, s.name)
}

// withoutDefaults returns s, whose key is given, without the parts that are unset or have their defaults.
func (s setting) withoutDefaults(key string) setting {
	var kept []setting
	for _, part := range s.parts {
		part = part.withoutDefaults(part.key(key))
		part.fallback = defaults[part.key(key)]
		if part.isSet() && (len(part.parts) > 0 || part.value != part.fallback) {
			kept = append(kept, part)
		}
	}

	s.parts = kept
	return s
}

func (s setting) findPart(name string) setting {
	if i := slices.IndexFunc(s.parts, func(part setting) bool { return part.name == name }); i >= 0 {
		return s.parts[i]
	}
	return setting{name: name}
}

// inline returns s as one text, such as "Interval=5s, Retries=3" or "8080:80 (PublishMode=host)".
func (s setting) inline() string {
	parts := strings.Join(s.inlineParts(""), ", ")
	if s.value != "" && parts != "" {
		return s.value + " (" + parts + ")"
	}
	return s.value + parts
}

func (s setting) inlineParts(prefix string) (out []string) {
	for _, part := range s.parts {
		switch {
		case part.isVariable:
			out = append(out, part.name[1:len(part.name)-1]+"="+part.value)
		case part.isElement() && prefix == "":
			out = append(out, part.inline())
		case part.value == "":
			out = append(out, part.inlineParts(part.path(prefix))...)
		default:
			out = append(out, part.path(prefix)+"="+part.inline())
		}
	}
	return out
}

// listNew returns a field for each top-level setting of a new object, except for its name.
func listNew(spec setting) (fields []shoalapi.DryRunField) {
	for _, part := range spec.parts {
		if !strings.EqualFold(part.name, "name") {
			fields = append(fields, shoalapi.DryRunField{Path: part.name, To: part.inline()})
		}
	}
	return fields
}

// compareParts returns the settings that differ between from and to, which have this path.
func compareParts(from, to setting, path string) (fields []shoalapi.DryRunField) {
	var names []string
	for _, part := range slices.Concat(to.parts, from.parts) {
		if !slices.Contains(names, part.name) {
			names = append(names, part.name)
		}
	}

	for _, name := range names {
		a, b := from.findPart(name), to.findPart(name)
		field := shoalapi.DryRunField{Path: a.path(path), From: a.value, To: b.value}
		if a.isElement() && a.isSet() != b.isSet() { // it comes or goes as a whole
			field.From, field.To = a.inline(), b.inline()
			fields = append(fields, field)
			continue
		}

		if a.value != b.value {
			unset := cmp.Or(a.fallback, b.fallback)
			if !a.isVariable && (a.value == "true" || b.value == "true") {
				unset = "false"
			}
			field.From, field.To = cmp.Or(a.value, unset), cmp.Or(b.value, unset)
			fields = append(fields, field)
		}
		fields = append(fields, compareParts(a, b, field.Path)...)
	}

	return fields
}

// ListSettings returns the settings of a spec that differ from their defaults, as a plan words them. Only To counts.
func ListSettings(spec any, snap *store.Snapshot) []shoalapi.DryRunField {
	fields := compareParts(setting{}, newDescriber(spec, byComposeKeys, snap).describe(spec), "")
	return slices.DeleteFunc(fields, func(f shoalapi.DryRunField) bool { return strings.EqualFold(f.Path, "name") })
}
