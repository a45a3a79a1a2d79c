package compose

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/docker/cli/opts"
	"github.com/docker/go-units"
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
var composeOnlyKeys = []string{"attach", "develop", "pull_refresh_after"}

// convertComposeSpec translates newer syntax of the Compose specification into docker/cli's schema, so that files
// written for Compose, and the output of `docker compose config`, can be deployed.
func (a *adapter) convertComposeSpec() {
	for _, f := range a.files {
		a.checkObjectKeys(f)
		a.takeIPv6(f)
		a.takePools(f)
		a.convertBridges(f)
		a.takeGeneratedSecrets(f)
		a.takeSecretCommands(f)
		a.takeInlineContents(f, "secret")
		a.takeInlineContents(f, "config")
	}

	for _, name := range a.serviceNames() {
		a.convertRunOptions(name)
		for s := range a.definitions(name) {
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
func (a *adapter) dropProjectName(file *sourceFile) {
	f := file.dict
	project, ok := f["name"]
	if !ok {
		return
	}

	dropKeys(f, "name")
	for _, kind := range objectSections {
		all, _ := f[kind].(map[string]any)
		for key, v := range all {
			o, _ := v.(map[string]any)
			// In the mode swarm, a stack may have data under the key of an external volume.
			isKept := a.IsComposeMode && o["external"] == true
			if isKept || o["name"] != fmt.Sprintf("%v_%s", project, key) {
				continue
			}

			if o["external"] == true {
				text := fmt.Sprintf("%s.%s.name is ignored, so this stack uses %[2]s and not %[3]s: "+
					"to use %[3]s, write `external: {name: %[3]s}` instead", kind, key, o["name"])
				a.record(finding{text: text}, []sourceFile{*file}, kind, key, "name")
			}
			dropKeys(o, "name")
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
			variable := a.text(v)
			data, found := a.lookupFor(kind+"s", name, variable)
			if !found && a.bundle == nil && (kind != "secret" || !a.withholds(name)) {
				msg := fmt.Sprintf("environment variable %q required by %s %q is not set", variable, kind, name)
				a.record(finding{text: msg, fatal: true}, a.sources, kind+"s", name, "environment")
				o["external"] = true // avoids a second error about the missing content
			}

			a.inline[kind+"/"+name] = inlineContent{"environment", variable, data, !found && a.bundle != nil}
		} else if v, ok := o["content"]; ok && kind == "config" {
			written := mappingAt(a.lastWritten(kind+"s", name, "content"), kind+"s", name)["content"]
			if len(a.ownVariables[kind+"s/"+name]) > 0 && !a.SkipInterpolation { // what is printed lacks them
				written = strings.ReplaceAll(a.text(v), "$", "$$")
			}

			a.inline[kind+"/"+name] = inlineContent{"content", fmt.Sprint(written), a.text(v), false}
		} else {
			continue
		}

		dropKeys(o, "environment", "content")
		o["file"] = os.DevNull
	}
}

// lastWritten returns the last source that sets a key of an object, as it is written.
func (a *adapter) lastWritten(section, name, key string) map[string]any {
	for _, s := range slices.Backward(a.sources) {
		if mappingAt(s.written, section, name)[key] != nil {
			return s.written
		}
	}
	return nil
}

// convertScale turns scale into deploy.replicas, unless that is already set.
func (a *adapter) convertScale(name string) {
	values := a.takeKey(name, "scale")
	if len(values) == 0 {
		return
	}
	a.setDeployDefault(name, values[len(values)-1], "replicas")
}

// convertLimits moves version 2 limits to deploy.resources, unless already set there. It removes and reports
// quantities that cannot be read.
func (a *adapter) convertLimits(name string) {
	for s := range a.definitions(name) {
		for key, target := range v2Limits {
			a.checkQuantity(s, target[1], name, key)
		}

		for _, part := range []string{"limits", "reservations"} {
			for _, key := range []string{"cpus", "memory"} {
				a.checkQuantity(mappingAt(s, "deploy", "resources", part), key, name, "deploy", "resources", part, key)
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

// checkQuantity removes and reports an unreadable amount of a resource. It is in parent, under the last key of path.
func (a *adapter) checkQuantity(parent map[string]any, resource string, path ...string) {
	key := path[len(path)-1]
	if parent[key] == nil {
		return
	}

	var err error
	text, want := a.text(parent[key]), ""
	switch {
	case resource == "memory":
		_, err = units.RAMInBytes(text)
		want = "a size such as 512M or 1.5G"
	case resource == "cpus" && text != "":
		_, err = opts.ParseCPUs(text)
		want = "a number of CPUs such as 0.5"
	}

	if err != nil {
		a.refuse(fmt.Sprintf("services.%s: %q is not %s", strings.Join(path, "."), text, want), path...)
		delete(parent, key)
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

// mappings returns the elements of the list v as mappings, with nil for any other element.
func mappings(v any) []map[string]any {
	list, _ := v.([]any)
	out := make([]map[string]any, len(list))
	for i, e := range list {
		out[i], _ = e.(map[string]any)
	}
	return out
}
