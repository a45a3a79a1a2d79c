package compose

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
)

// Outline is what the merged files declare, including the services of inactive profiles. The zero value is empty.
type Outline struct {
	document map[string]any
	inactive []string
	dir      string // of the first file
}

// ReadOutline merges the files without validating them, for commands that must also work on a faulty project.
func ReadOutline(opts Options) (Outline, error) {
	a, err := readFiles(opts)
	if err != nil {
		return Outline{}, err
	}
	if a.resolved == nil {
		return Outline{}, report(a.sortedFindings(), io.Discard)
	}
	return a.outline(), nil
}

// Outline returns what the stack's files declare.
func (s *Stack) Outline() Outline { return s.adapter.outline() }

func (a *adapter) outline() Outline {
	return Outline{a.resolved, slices.Sorted(maps.Keys(a.disabled)), a.dir}
}

// ListInactive returns the services whose profiles are all inactive.
func (o Outline) ListInactive() []string { return o.inactive }

// Keys returns the sorted keys of a top-level section, such as "services".
func (o Outline) Keys(section string) []string {
	return slices.Sorted(maps.Keys(mappingAt(o.document, section)))
}

// Profiles returns the sorted profiles of all services.
func (o Outline) Profiles() (profiles []string) {
	for _, service := range o.Keys("services") {
		listed, _ := mappingAt(o.document, "services", service)["profiles"].([]any)
		for _, profile := range listed {
			profiles = append(profiles, fmt.Sprint(profile))
		}
	}

	slices.Sort(profiles)
	return slices.Compact(profiles)
}

// HasProfile reports whether a service is deployed only with a profile.
func (o Outline) HasProfile(service string) bool {
	listed, _ := mappingAt(o.document, "services", service)["profiles"].([]any)
	return len(listed) > 0
}

// MountsProject reports whether a bind mount or a volume's device is a relative path, or one in the project's folder,
// as ${PWD}/conf is.
func (o Outline) MountsProject() bool {
	var sources []string
	for _, service := range o.Keys("services") {
		for _, entry := range asList(mappingAt(o.document, "services", service)["volumes"]) {
			if v := parseMount(entry); v.Type == "bind" {
				sources = append(sources, v.Source)
			}
		}
	}
	for _, volume := range o.Keys("volumes") {
		if device, ok := mappingAt(o.document, "volumes", volume, "driver_opts")["device"].(string); ok {
			sources = append(sources, device)
		}
	}

	return slices.ContainsFunc(sources, func(source string) bool {
		inside, err := filepath.Rel(o.dir, source)
		return isRelative(source) || err == nil && filepath.IsLocal(inside)
	})
}

// ContainerName returns a service's container_name, or "".
func (o Outline) ContainerName(service string) string {
	name, _ := mappingAt(o.document, "services", service)["container_name"].(string)
	return name
}

// ListInline returns the full names of the secrets and configs whose values are a variable or part of the files.
func (o Outline) ListInline(stack string) (names []string) {
	for _, section := range []string{"secrets", "configs"} {
		for _, key := range o.Keys(section) {
			if object := mappingAt(o.document, section, key); object["environment"] != nil || object["content"] != nil {
				name, _ := object["name"].(string)
				names = append(names, cmp.Or(name, stack+"_"+key))
			}
		}
	}
	return names
}

// SplitObjects returns the full names of the "secrets" or "configs" that a deploy creates, and whether the files also
// declare an external one.
func (o Outline) SplitObjects(stack, section string) (own []string, hasExternal bool) {
	for _, key := range o.Keys(section) {
		object := mappingAt(o.document, section, key)
		if external := object["external"]; external != nil && fmt.Sprint(external) != "false" {
			hasExternal = true
			continue
		}

		name, _ := object["name"].(string)
		own = append(own, cmp.Or(name, stack+"_"+key))
	}
	return own, hasExternal
}
