package compose

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
)

// v2Limits maps the limits of Compose file version 2, which Compose still accepts, to their path under
// deploy.resources.
var v2Limits = map[string][2]string{
	"mem_limit":       {"limits", "memory"},
	"cpus":            {"limits", "cpus"},
	"pids_limit":      {"limits", "pids"},
	"mem_reservation": {"reservations", "memory"},
}

// composeOnlyKeys lists keys that control the Compose tool and mean nothing to a swarm service.
var composeOnlyKeys = []string{"attach", "develop", "pull_policy"}

// convertComposeSpec translates newer syntax of the Compose specification into docker/cli's schema, so that files
// written for Compose, and the output of `docker compose config`, can be deployed.
func (a *adapter) convertComposeSpec() {
	for _, f := range a.files {
		delete(f, "version") // Compose ignores it too; the loader's newest schema is a superset
		dropProjectName(f)
		a.takeIPv6(f)
		a.takeInlineContents(f, "secret")
		a.takeInlineContents(f, "config")
		convertSections(f)
	}

	for _, name := range a.serviceNames() {
		for s := range a.definitions(name) {
			maps.DeleteFunc(s, func(_ string, v any) bool { return v == nil })
			a.convertTmpfs(name, s)
			a.convertEnvFiles(name, s)
			a.convertFileModes(name, s, "secrets")
			a.convertFileModes(name, s, "configs")
		}

		a.convertScale(name)
		a.convertLimits(name)
	}
}

// objectSections lists the top-level sections that define what services refer to.
var objectSections = []string{"networks", "volumes", "secrets", "configs"}

// convertSections drops empty sections and replaces external.name, which the newest schema deprecates.
func convertSections(f map[string]any) {
	for _, section := range objectSections {
		if f[section] == nil {
			delete(f, section)
		}

		for key := range mappingAt(f, section) {
			o := mappingAt(f, section, key)
			if name := mappingAt(o, "external")["name"]; name != nil && o["name"] == nil {
				o["name"], o["external"] = name, true
			}
		}
	}
}

// dropProjectName removes the Compose project name and the object names derived from it. A stack gets its name at
// deploy time, and its objects are named after that.
func dropProjectName(f map[string]any) {
	project, ok := f["name"]
	if !ok {
		return
	}

	dropKeys(f, "name")
	for _, kind := range objectSections {
		all, _ := f[kind].(map[string]any)
		for key, v := range all {
			if o, _ := v.(map[string]any); o["name"] == fmt.Sprintf("%v_%s", project, key) {
				dropKeys(o, "name")
			}
		}
	}
}

// inlineContent is the content of a secret or config that has no file.
type inlineContent struct {
	key, value string // the entry that defines it
	data       string
	missing    bool // its variable is not set
}

// takeInlineContents moves secrets or configs given by `environment` or `content` into a.inline. Their file becomes
// [os.DevNull].
func (a *adapter) takeInlineContents(f map[string]any, kind string) {
	for name := range mappingAt(f, kind+"s") {
		o := mappingAt(f, kind+"s", name)
		if v, ok := o["environment"]; ok {
			variable := a.interpolate(v)
			data, found := a.lookup(variable)
			if !found && a.bundle == nil {
				msg := fmt.Sprintf("environment variable %q required by %s %q is not set", variable, kind, name)
				a.record(finding{text: msg, fatal: true}, a.sources, kind+"s", name, "environment")
				o["external"] = true // avoids a second error about the missing content
			}

			a.inline[kind+"/"+name] = inlineContent{"environment", variable, data, !found && a.bundle != nil}
		} else if v, ok := o["content"]; ok && kind == "config" {
			a.inline[kind+"/"+name] = inlineContent{"content", fmt.Sprint(v), a.interpolate(v), false}
		} else {
			continue
		}

		dropKeys(o, "environment", "content")
		o["file"] = os.DevNull
	}
}

// convertScale turns scale into deploy.replicas, unless that is already set.
func (a *adapter) convertScale(name string) {
	values := a.takeKey(name, "scale")
	if len(values) == 0 {
		return
	}
	a.setDeployDefault(name, values[len(values)-1], "replicas")
}

// convertLimits moves version 2 limits to deploy.resources, unless already set there. It also turns numeric CPU
// counts into the strings that the schema requires.
func (a *adapter) convertLimits(name string) {
	for s := range a.definitions(name) {
		deploy, _ := s["deploy"].(map[string]any)
		resources, _ := deploy["resources"].(map[string]any)
		for _, part := range resources {
			if m, ok := part.(map[string]any); ok && m["cpus"] != nil {
				if _, text := m["cpus"].(string); !text {
					m["cpus"] = fmt.Sprint(m["cpus"])
				}
			}
		}
	}

	for _, key := range slices.Sorted(maps.Keys(v2Limits)) {
		if values := a.takeKey(name, key); len(values) > 0 {
			v := values[len(values)-1]
			if key != "pids_limit" {
				v = fmt.Sprint(v)
			}

			a.setDeployDefault(name, v, "resources", v2Limits[key][0], v2Limits[key][1])
		}
	}
}

// setDeployDefault sets the value at path under the service's deploy section, unless some file already sets it. It
// writes to the last file that defines the service.
func (a *adapter) setDeployDefault(name string, v any, path ...string) {
	var last map[string]any
	for s := range a.definitions(name) {
		last = s
		section, _ := s["deploy"].(map[string]any)
		for _, key := range path[:len(path)-1] {
			section, _ = section[key].(map[string]any)
		}

		if section[path[len(path)-1]] != nil {
			return
		}
	}

	section := ensureDeploy(last)
	for _, key := range path[:len(path)-1] {
		if section != nil && section[key] == nil {
			section[key] = map[string]any{}
		}

		section, _ = section[key].(map[string]any)
	}

	if section != nil { // nil if it is not a mapping, which the loader rejects
		section[path[len(path)-1]] = v
	}
}

func dropKeys(from map[string]any, keys ...string) {
	for _, key := range keys {
		delete(from, key)
	}
}

// convertToInt replaces in[key] with an int if it is a string that holds a number.
func (a *adapter) convertToInt(in map[string]any, key string) {
	if text, ok := in[key].(string); ok {
		if n, err := strconv.ParseUint(a.interpolate(text), 10, 63); err == nil {
			in[key] = int(n)
		}
	}
}

// mappings returns the elements of the list v as mappings, with nil for any other element.
func mappings(v any) []map[string]any {
	list, _ := v.([]any)
	out := make([]map[string]any, len(list))
	for i, e := range list {
		out[i], _ = e.(map[string]any)
	}
	return out
}
