package compose

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/compose/template"
)

// These service labels carry Compose settings that docker/cli ignores; see internal/cluster.
const (
	labelPrivileged = "shoal.privileged"
	labelDevices    = "shoal.devices"
	labelDependsOn  = "shoal.depends-on"
)

// conditions lists the valid conditions of depends_on. The first is the default.
var conditions = []string{"service_started", "service_healthy", "service_completed_successfully"}

// problem is an error that prevents a deploy.
type problem struct {
	path []string // path of the offending key
	text string
}

// Options holds the context in which Compose files are interpreted.
type Options struct {
	Profiles []string          // active profiles, in addition to COMPOSE_PROFILES
	Env      map[string]string // variables for interpolation
	Dir      string            // base directory of relative paths
	// WriteContent stores the content of a secret or config that is given inline or by a variable. It returns the
	// path of a file that must exist until the deploy is done.
	WriteContent func(content string) (file string, err error)
}

// adapter holds the state of one call to [Adapt].
type adapter struct {
	Options
	files          []map[string]any
	activeProfiles []string
	problems       []problem
	changed        bool
	disabled       map[string][]string     // profiles of each service that has no active profile
	deps           map[string][]dependency // by dependent service
}

// dependency is one entry of depends_on.
type dependency struct {
	service, condition string
	required           bool
}

// Adapt rewrites parsed Compose files, given in merge order, into a form that docker/cli can deploy. It converts
// depends_on, devices, privileged, restart, profiles and the newer syntax of the Compose specification, and rejects
// build.
//
// Adapt modifies files in place and reports whether it changed anything. An error lists every problem found and
// leaves the files unusable.
func Adapt(files []map[string]any, opts Options) (changed bool, err error) {
	a := runAdapter(files, opts)
	var errs []error
	for _, p := range a.problems {
		errs = append(errs, errors.New(p.text))
	}
	return a.changed, errors.Join(errs...)
}

func runAdapter(files []map[string]any, opts Options) *adapter {
	a := &adapter{
		Options:        opts,
		files:          files,
		activeProfiles: slices.Clone(opts.Profiles),
		disabled:       map[string][]string{},
		deps:           map[string][]dependency{},
	}
	for p := range strings.SplitSeq(opts.Env["COMPOSE_PROFILES"], ",") {
		a.activeProfiles = append(a.activeProfiles, strings.TrimSpace(p))
	}

	a.convertComposeSpec()
	a.applyProfiles()
	for _, name := range a.serviceNames() {
		a.refuseBuild(name)
		a.readDependencies(name)
		a.convertHostAccess(name)
		a.convertRestart(name)
	}

	a.refuseCycles()
	a.labelDependencies()
	return a
}

// refuse records a problem with the key at path, which is relative to "services".
func (a *adapter) refuse(text string, path ...string) {
	a.problems = append(a.problems, problem{append([]string{"services"}, path...), text})
}

// definitions yields the service's definition from each file that has one.
func (a *adapter) definitions(name string) func(func(map[string]any) bool) {
	return func(yield func(map[string]any) bool) {
		for _, f := range a.files {
			services, _ := f["services"].(map[string]any)
			if s, ok := services[name].(map[string]any); ok && !yield(s) {
				return
			}
		}
	}
}

// serviceNames returns the sorted names of the services in all files.
func (a *adapter) serviceNames() []string {
	all := map[string]bool{}
	for _, f := range a.files {
		services, _ := f["services"].(map[string]any)
		for name := range services {
			all[name] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

// takeKey removes a service's key from all files and returns its values in file order.
func (a *adapter) takeKey(name, key string) (values []any) {
	for s := range a.definitions(name) {
		if v, ok := s[key]; ok {
			values = append(values, v)
			delete(s, key)
			a.changed = true
		}
	}
	return values
}

// interpolate formats a scalar and substitutes its variables.
func (a *adapter) interpolate(v any) string {
	s := fmt.Sprint(v)
	out, err := template.Substitute(s, func(k string) (string, bool) { v, ok := a.Env[k]; return v, ok })
	if err != nil {
		return s // the error surfaces when the value is validated
	}
	return out
}

// applyProfiles removes the services whose profiles are all inactive.
func (a *adapter) applyProfiles() {
	for _, name := range a.serviceNames() {
		var profiles []string
		for _, v := range a.takeKey(name, "profiles") {
			list, ok := v.([]any)
			if !ok {
				a.refuse(fmt.Sprintf("services.%s.profiles must be a list", name), name)
			}

			for _, p := range list {
				profiles = append(profiles, a.interpolate(p))
			}
		}

		isActive := func(profile string) bool { return slices.Contains(a.activeProfiles, profile) }
		if len(profiles) == 0 || isActive("*") || slices.ContainsFunc(profiles, isActive) {
			continue
		}

		a.disabled[name] = profiles
		for _, f := range a.files {
			if services, ok := f["services"].(map[string]any); ok {
				delete(services, name)
			}
		}
	}
}

func (a *adapter) refuseBuild(name string) {
	for s := range a.definitions(name) {
		if _, ok := s["build"]; ok {
			msg := fmt.Sprintf("services.%s.build: a swarm does not build images: "+
				"build it, push it to a registry that every node can reach, and set `image`", name)
			a.refuse(msg, name, "build")
			return
		}
	}
}

// readDependencies moves the service's depends_on, in short or long form, into a.deps.
func (a *adapter) readDependencies(name string) {
	var all []dependency
	for _, v := range a.takeKey(name, "depends_on") {
		switch v := v.(type) {
		case []any:
			for _, target := range v {
				all = append(all, dependency{a.interpolate(target), conditions[0], true})
			}
		case map[string]any:
			for _, target := range slices.Sorted(maps.Keys(v)) {
				dep := dependency{target, conditions[0], true}
				long, ok := v[target].(map[string]any)
				if !ok {
					msg := fmt.Sprintf("services.%s.depends_on.%s must be a mapping", name, target)
					a.refuse(msg, name, "depends_on", target)
				}

				if c, ok := long["condition"]; ok {
					dep.condition = a.interpolate(c)
				}

				if r, ok := long["required"].(bool); ok {
					dep.required = r
				}

				if !slices.Contains(conditions, dep.condition) {
					msg := fmt.Sprintf("services.%s.depends_on.%s.condition %q is not one of %s",
						name, target, dep.condition, strings.Join(conditions, ", "))
					a.refuse(msg, name, "depends_on", target, "condition")
				}

				all = append(all, dep)
			}
		default:
			a.refuse(fmt.Sprintf("services.%s.depends_on must be a list or a mapping", name), name, "depends_on")
		}
	}

	known := a.serviceNames()
	for _, dep := range all {
		profiles, disabled := a.disabled[dep.service]
		switch {
		case slices.Contains(known, dep.service):
			// A later file overrides an earlier one.
			others := slices.DeleteFunc(a.deps[name], func(o dependency) bool { return o.service == dep.service })
			a.deps[name] = append(others, dep)
		case !dep.required:
		case disabled:
			msg := fmt.Sprintf("service %q depends on service %q, whose profiles are not active: use --profile %s",
				name, dep.service, profiles[0])
			a.refuse(msg, name, "depends_on", dep.service)
		default:
			msg := fmt.Sprintf("service %q depends on undefined service %q", name, dep.service)
			a.refuse(msg, name, "depends_on", dep.service)
		}
	}
}

// refuseCycles records a problem for each dependency cycle it finds.
func (a *adapter) refuseCycles() {
	visited := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(a.deps)) {
		if cycle := a.findCycle(name, nil, visited); cycle != nil {
			a.refuse("dependency cycle: "+strings.Join(cycle, " -> "), cycle[0], "depends_on", cycle[1])
		}
	}
}

// findCycle returns a dependency cycle reachable from the service, or nil. path holds the services that led to it.
func (a *adapter) findCycle(name string, path []string, visited map[string]bool) []string {
	if i := slices.Index(path, name); i >= 0 {
		return append(slices.Clone(path[i:]), name)
	}
	if visited[name] {
		return nil
	}

	visited[name] = true
	for _, dep := range a.deps[name] {
		if cycle := a.findCycle(dep.service, append(slices.Clip(path), name), visited); cycle != nil {
			return cycle
		}
	}

	return nil
}

// convertHostAccess turns devices and privileged into labels. A manager rejects them unless the swarm allows them.
func (a *adapter) convertHostAccess(name string) {
	var devices []string
	for _, v := range a.takeKey(name, "devices") {
		list, _ := v.([]any)
		for _, d := range list {
			text, ok := d.(string)
			if !ok {
				msg := fmt.Sprintf("services.%s.devices: %v is not HOST[:CONTAINER[:PERMISSIONS]]", name, d)
				a.refuse(msg, name, "devices")
			}

			devices = append(devices, text)
		}
	}

	if len(devices) > 0 {
		a.setLabel(name, labelDevices, strings.Join(devices, ","))
	}

	for _, v := range a.takeKey(name, "privileged") {
		on, err := strconv.ParseBool(a.interpolate(v))
		if err != nil {
			a.refuse(fmt.Sprintf("services.%s.privileged must be true or false", name), name, "privileged")
		}

		if on {
			a.setLabel(name, labelPrivileged, "true")
		}
	}
}

// convertRestart turns restart into deploy.restart_policy, unless that is already set.
func (a *adapter) convertRestart(name string) {
	values := a.takeKey(name, "restart")
	if len(values) == 0 {
		return
	}

	job, hasPolicy := false, false
	var last map[string]any
	for s := range a.definitions(name) {
		deploy, _ := s["deploy"].(map[string]any)
		_, has := deploy["restart_policy"]
		hasPolicy = hasPolicy || has
		mode, _ := deploy["mode"].(string)
		job = job || strings.HasSuffix(mode, "-job")
		last = s
	}

	text := a.interpolate(values[len(values)-1])
	kind, count, hasCount := strings.Cut(text, ":")
	policy := map[string]any{}
	switch {
	case kind == "no" && !hasCount, text == "false":
		policy["condition"] = "none"
	case (kind == "always" || kind == "unless-stopped") && !hasCount:
		policy["condition"] = "any"
	case kind == "on-failure":
		policy["condition"] = kind
		if n, err := strconv.ParseUint(count, 10, 31); err == nil {
			policy["max_attempts"] = int(n)
		} else if hasCount {
			msg := fmt.Sprintf("services.%s.restart: invalid restart policy %q: "+
				"the number of attempts must be a number", name, text)
			a.refuse(msg, name, "restart")
		}
	default:
		a.refuse(fmt.Sprintf("services.%s.restart: invalid restart policy %q", name, text), name, "restart")
	}

	if hasPolicy || job && policy["condition"] == "any" {
		return // an explicit policy wins, and a completed job is never restarted
	}

	if deploy := ensureDeploy(last); deploy != nil {
		deploy["restart_policy"] = policy
	}
}

// ensureDeploy returns the service's deploy section, creating it if needed. It returns nil if the section is not a
// mapping, which the loader rejects later.
func ensureDeploy(s map[string]any) map[string]any {
	if s["deploy"] == nil {
		s["deploy"] = map[string]any{}
	}
	deploy, _ := s["deploy"].(map[string]any)
	return deploy
}

// labelDependencies stores each service's dependencies in a label.
func (a *adapter) labelDependencies() {
	for name, deps := range a.deps {
		var terms []string
		for _, dep := range deps {
			terms = append(terms, dep.service+":"+dep.condition)
		}
		a.setLabel(name, labelDependsOn, strings.Join(terms, ","))
	}
}

// setLabel adds a service label in the last file that defines the service.
func (a *adapter) setLabel(name, label, value string) {
	var last map[string]any
	for s := range a.definitions(name) {
		last = s
	}

	deploy := ensureDeploy(last)
	if deploy == nil {
		return
	}

	switch labels := deploy["labels"].(type) {
	case []any:
		deploy["labels"] = append(labels, label+"="+value)
	case map[string]any:
		labels[label] = value
	case nil:
		deploy["labels"] = map[string]any{label: value}
	}
}
