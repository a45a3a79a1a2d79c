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

// The labels by which services understand what Compose files say and docker/cli passes over; see Shoal's package cluster.
const (
	labelPrivileged = "shoal.privileged"
	labelDevices    = "shoal.devices"
	labelDependsOn  = "shoal.depends-on"
)

// conditions are those of the long form of depends_on.
var conditions = []string{"service_started", "service_healthy", "service_completed_successfully"}

// problem is why files are not deployed.
type problem struct {
	path []string // of the key that it is about
	text string
}

// Options is what is around files and says what they mean.
type Options struct {
	Profiles []string // those that are active, beside COMPOSE_PROFILES
	Env      map[string]string
	Dir      string // where relative paths begin
	// WriteContent is given the content of a secret or a config that has it in the file or in a variable, and says which file has
	// it while it is deployed.
	WriteContent func(content string) (file string, err error)
}

// adapter is files on their way to what docker/cli deploys.
type adapter struct {
	Options
	files          []map[string]any
	activeProfiles []string
	problems       []problem
	changed        bool
	disabled       map[string][]string // services that no active profile has, with theirs
	deps           map[string][]dependency
}

// dependency is a dependency.
type dependency struct {
	service, condition string
	required           bool
}

// Adapt says what the files, which are merged in their order, mean in what docker/cli deploys to a swarm: it rewrites
// depends_on, devices, privileged, restart and profiles and what the Compose specification has grown, and refuses build. It says whether it changed anything; an error
// names all that it refuses, and the files are of no use then.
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

func (a *adapter) refuse(text string, path ...string) {
	a.problems = append(a.problems, problem{append([]string{"services"}, path...), text})
}

// definitions yields the parts of a service, a file each.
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

// serviceNames are those of all services, sorted.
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

// takeKey removes a service's key from all files and returns its values.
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

// interpolate is a scalar with its variables filled in.
func (a *adapter) interpolate(v any) string {
	s := fmt.Sprint(v)
	out, err := template.Substitute(s, func(k string) (string, bool) { v, ok := a.Env[k]; return v, ok })
	if err != nil {
		return s // whoever reads it says what is wrong
	}
	return out
}

// applyProfiles takes away the services of profiles that are not active.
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
			msg := fmt.Sprintf("services.%s.build: a swarm builds no images: "+
				"build it, push it to a registry that every node reaches, and name it by `image`", name)
			a.refuse(msg, name, "build")
			return
		}
	}
}

// readDependencies reads both forms of depends_on.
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
					msg := fmt.Sprintf("services.%s.depends_on.%s.condition %q is none of %s",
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
			// What a later file says of a service counts.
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

// refuseCycles refuses dependencies of services on themselves.
func (a *adapter) refuseCycles() {
	visited := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(a.deps)) {
		if cycle := a.findCycle(name, nil, visited); cycle != nil {
			a.refuse("dependency cycle: "+strings.Join(cycle, " -> "), cycle[0], "depends_on", cycle[1])
		}
	}
}

// findCycle is a cycle that is found from a service on.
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

// convertHostAccess turns devices and privileged into labels. A manager refuses them where the swarm does not allow them.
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

// convertRestart is deploy.restart_policy where that is not given.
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
		return // a job that has completed is not restarted
	}

	if deploy := ensureDeploy(last); deploy != nil {
		deploy["restart_policy"] = policy
	}
}

// ensureDeploy is a service's `deploy`, made if there is none; nil if it is no mapping, which the loader refuses.
func ensureDeploy(s map[string]any) map[string]any {
	if s["deploy"] == nil {
		s["deploy"] = map[string]any{}
	}
	deploy, _ := s["deploy"].(map[string]any)
	return deploy
}

// labelDependencies writes the dependencies.
func (a *adapter) labelDependencies() {
	for name, deps := range a.deps {
		var terms []string
		for _, dep := range deps {
			terms = append(terms, dep.service+":"+dep.condition)
		}
		a.setLabel(name, labelDependsOn, strings.Join(terms, ","))
	}
}

// setLabel gives a service a label, in the last of the files that have the service.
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
