package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/compose/schema"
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
	for _, name := range a.serviceNames() {
		for s := range a.definitions(name) {
			a.convertTmpfs(name, s)
		}
	}

	a.dropOutdatedVersions()
	for _, f := range a.files {
		a.dropProjectName(f)
		for _, kind := range []string{"secret", "config"} {
			a.writeInlineContents(f, kind)
		}
	}

	for _, name := range a.serviceNames() {
		for s := range a.definitions(name) {
			for key, v := range s {
				if v == nil || slices.Contains(composeOnlyKeys, key) {
					delete(s, key)
					a.changed = true
				}
			}

			a.convertEnvFiles(s)
			for _, p := range mappings(s["ports"]) {
				a.dropKeys(p, "name", "app_protocol")
				a.convertToInt(p, "published", 10)
			}

			for _, v := range mappings(s["volumes"]) {
				if tmpfs, ok := v["tmpfs"].(map[string]any); ok {
					a.convertToInt(tmpfs, "size", 10)
				}
			}

			for _, key := range []string{"secrets", "configs"} {
				for _, r := range mappings(s[key]) {
					a.convertToInt(r, "mode", 8)
				}
			}
		}

		a.convertScale(name)
		a.convertLimits(name)
	}
}

// dropOutdatedVersions removes the version key if the files disagree on it or use features that their version lacks.
// The loader then uses the newest schema, which is a superset. Compose ignores the key too.
func (a *adapter) dropOutdatedVersions() {
	all := map[string]bool{}
	outdated := false
	for _, f := range a.files {
		v := schema.Version(f)
		if !strings.HasPrefix(v, "3.") {
			return
		}

		all[v] = true
		outdated = outdated || f["version"] != nil && schema.Validate(f, v) != nil
	}

	if len(all) < 2 && !outdated {
		return
	}

	for _, f := range a.files {
		a.dropKeys(f, "version")
	}
}

// dropProjectName removes the Compose project name and the object names derived from it. A stack gets its name at
// deploy time, and its objects are named after that.
func (a *adapter) dropProjectName(f map[string]any) {
	project, ok := f["name"]
	if !ok {
		return
	}

	a.dropKeys(f, "name")
	for _, kind := range []string{"networks", "volumes", "secrets", "configs"} {
		all, _ := f[kind].(map[string]any)
		for key, v := range all {
			if o, _ := v.(map[string]any); o["name"] == fmt.Sprintf("%v_%s", project, key) {
				a.dropKeys(o, "name")
			}
		}
	}
}

// writeInlineContents converts secrets or configs given by `environment` or `content` into file-based ones.
func (a *adapter) writeInlineContents(f map[string]any, kind string) {
	all, _ := f[kind+"s"].(map[string]any)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		o, _ := all[name].(map[string]any)
		text, found := "", false
		if v, ok := o["environment"]; ok {
			text, found = a.Env[a.interpolate(v)]
			if !found {
				msg := fmt.Sprintf("environment variable %q required by %s %q is not set", a.interpolate(v), kind, name)
				a.problems = append(a.problems, problem{[]string{kind + "s", name, "environment"}, msg})
				a.dropKeys(o, "environment")
				o["external"] = true // avoids a second error about the missing source
				continue
			}
		} else if v, ok := o["content"]; ok && kind == "config" {
			text, found = a.interpolate(v), true
		}

		if !found {
			continue
		}

		file, err := a.WriteContent(text)
		if err != nil {
			msg := fmt.Sprintf("%s %q: %s", kind, name, err)
			a.problems = append(a.problems, problem{[]string{kind + "s", name}, msg})
			continue
		}

		a.dropKeys(o, "environment", "content")
		o["file"] = file
	}
}

// convertEnvFiles turns the long form of env_file into the short form, dropping optional files that do not exist.
func (a *adapter) convertEnvFiles(s map[string]any) {
	list, _ := s["env_file"].([]any)
	var out []any
	long := false
	for _, v := range list {
		m, ok := v.(map[string]any)
		if !ok {
			out = append(out, v)
			continue
		}

		long = true
		if required, given := m["required"].(bool); given && !required {
			path := a.interpolate(m["path"])
			if !filepath.IsAbs(path) {
				path = filepath.Join(a.Dir, path)
			}

			if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
				continue
			}
		}

		out = append(out, m["path"])
	}

	if long {
		s["env_file"] = out
		a.changed = true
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
					a.changed = true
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

func (a *adapter) dropKeys(from map[string]any, keys ...string) {
	for _, key := range keys {
		if _, ok := from[key]; ok {
			delete(from, key)
			a.changed = true
		}
	}
}

// convertToInt replaces in[key] with an int if it is a string that holds a number in the given base.
func (a *adapter) convertToInt(in map[string]any, key string, base int) {
	if text, ok := in[key].(string); ok {
		if n, err := strconv.ParseUint(a.interpolate(text), base, 63); err == nil {
			in[key] = int(n)
			a.changed = true
		}
	}
}

// mappings returns the elements of the list v that are mappings.
func mappings(v any) (out []map[string]any) {
	list, _ := v.([]any)
	for _, e := range list {
		if m, ok := e.(map[string]any); ok {
			out = append(out, m)
		}
	}
	return out
}
