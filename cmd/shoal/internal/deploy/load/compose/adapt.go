package compose

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

// These service labels carry Compose settings that docker/cli ignores; see internal/cluster.
const (
	labelPrivileged = "shoal.privileged"
	labelDevices    = "shoal.devices"
	labelDependsOn  = "shoal.depends-on"
)

// conditions lists the valid conditions of depends_on. The first is the default.
var conditions = []string{"service_started", "service_healthy", conditionCompleted}

const conditionCompleted = "service_completed_successfully"

// adapter holds a set of Compose files while they are rewritten for docker/cli's loader.
type adapter struct {
	Options
	withheld []string          // the environment files that a preview has not read
	dir      string            // base directory of relative paths
	dotEnv   map[string]string // variables of the .env file
	inputs   inputLog
	// invalidEnv is set if .env, or a file that replaces it, has an error.
	invalidEnv *invalidEnvFile

	given, referenced []sourceFile // the files of the options, and those that are included or extended
	// sources lists where values come from, in merge order: the given and included files, and extended services.
	sources []sourceFile

	// These serve include and extends.
	scope              scope                        // of the file that is being resolved
	ownVariables       map[string]map[string]string // of the included project that defines "services/NAME"
	layers, layersSize int                          // count towards their limits
	unresolved         bool                         // one of them has failed

	// files is what gets rewritten: the one document that resolve makes, or one for each source in
	// [Stack.ReadAsDocker]. It is empty if a source is malformed.
	files         []map[string]any
	resolved      map[string]any       // that document before any rewriting
	order         map[string]listOrder // by service
	readsAsDocker bool

	entries          entryIndex
	findings         []finding
	deferred         []finding // see deferred.go
	variableFindings []variableFinding
	probes           int // counts towards maxProbes

	disabled map[string][]string     // profiles of each service that has no active profile
	deps     map[string][]dependency // by dependent service

	withoutRestart []string // the services that have got the default restart policy

	// These settings bypass the loader.
	extras map[string]*extras       // by service
	pools  map[string][]pool        // by network
	ipv6   map[string]bool          // by network
	inline map[string]inlineContent // by "secret/NAME" or "config/NAME"
	// networkOptions holds driver_opts as written, by network and option.
	networkOptions map[[2]string]string

	// A deploy acts on these before it sends the stack.
	builds []*Build
	binds  []Bind
	// inactiveBinds has those that a profile leaves out, and bindsInPlace those that have become host folders.
	inactiveBinds, bindsInPlace []Bind
	commands                    []SecretCommand
	generated                   []string // the secrets with x-generate

	hostFolders []hostFolder
	permissions []Permission
	pwdSources  []string // see workingdir.go
}

// dependency is one entry of depends_on.
type dependency struct {
	service, condition string
	required           bool
	restart            *bool // nil if the file does not say
}

func newDependency(service string) dependency {
	return dependency{service: service, condition: conditions[0], required: true}
}

func newAdapter(opts Options, dir string) *adapter {
	return &adapter{
		inputs:       newInputLog(),
		entries:      entryIndex{},
		Options:      opts,
		dir:          dir,
		ownVariables: map[string]map[string]string{},
		order:        map[string]listOrder{},
		disabled:     map[string][]string{},
		deps:         map[string][]dependency{},
		extras:       map[string]*extras{},
		pools:        map[string][]pool{},
		ipv6:         map[string]bool{},
		inline:       map[string]inlineContent{},

		networkOptions: map[[2]string]string{},
	}
}

// adapt rewrites a.files in place. It converts the keys that docker/cli ignores or rejects but a swarm supports.
func (a *adapter) adapt() {
	a.applyProfiles()
	if !a.reportVariables() || a.unresolved {
		a.files = nil // further errors would only follow from the missing values
		return
	}

	a.convertJobs()
	a.convertComposeSpec()
	a.convertFolderVolumes()
	a.convertPWDSources()
	for _, name := range a.serviceNames() {
		a.takeBuild(name)
		a.convertVolumesFrom(name)
		a.noteBinds(name)
		a.readDependencies(name)
		a.convertContainerKeys(name)
		a.convertHooks(name)
		a.convertGPUs(name)
		a.convertHostAccess(name)
		a.convertRestart(name)
		a.convertNetworkMode(name)
		a.convertFixedAddresses(name)
		a.convertNamespaces(name)
		a.noteHTTPPorts(name)
		a.convertPorts(name)
		a.takeExtras(name)
		a.checkKeys(name)
	}

	a.readPermissions()
	a.applyMode()
	a.labelCompanions()
	a.refuseCycles()
	a.labelDependencies()
}

// definitions yields the service's definition from each file that has one.
func (a *adapter) definitions(name string) iter.Seq[map[string]any] {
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
		}
	}
	return values
}

// takeList removes a service's key from all files and returns the elements of its lists.
func (a *adapter) takeList(name, key string) (elements []any) {
	for _, v := range a.takeKey(name, key) {
		list, ok := v.([]any)
		if !ok && v != nil {
			a.refuse(fmt.Sprintf("services.%s.%s must be a list", name, key), name, key)
		}

		elements = append(elements, list...)
	}

	return elements
}

// hasKey reports whether any file sets the service's key.
func (a *adapter) hasKey(name, key string) bool {
	return slices.ContainsFunc(a.files, func(f map[string]any) bool {
		return mappingAt(f, "services", name)[key] != nil
	})
}

// parseBool returns the boolean v, which is at path.
func (a *adapter) parseBool(v any, path ...string) bool {
	on, err := strconv.ParseBool(a.text(v))
	if err != nil {
		a.record(finding{text: strings.Join(path, ".") + " must be true or false", fatal: true}, a.sources, path...)
	}
	return on
}

// splitProfiles returns the profiles in a value of COMPOSE_PROFILES.
func splitProfiles(list string) (profiles []string) {
	for p := range strings.SplitSeq(list, ",") {
		profiles = append(profiles, strings.TrimSpace(p))
	}
	return profiles
}

// applyProfiles removes the services whose profiles are all inactive.
func (a *adapter) applyProfiles() {
	fromEnv, _ := a.lookup("COMPOSE_PROFILES")
	active := append(splitProfiles(fromEnv), a.Profiles...)

	byService := map[string][]string{}
	for _, name := range a.serviceNames() {
		for _, p := range a.takeList(name, "profiles") {
			byService[name] = append(byService[name], a.text(p))
		}
		if slices.Contains(a.Named, name) {
			active = append(active, byService[name]...)
		}
	}

	for name, profiles := range byService {
		isActive := func(profile string) bool { return slices.Contains(active, profile) }
		if isActive("*") || slices.ContainsFunc(profiles, isActive) {
			continue
		}

		a.disabled[name] = profiles
		a.noteInactiveBinds(name)
		for _, f := range a.files {
			if services, ok := f["services"].(map[string]any); ok {
				delete(services, name)
			}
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
				if target == nil {
					msg := fmt.Sprintf("services.%s.depends_on has an empty entry: name a service, or remove it", name)
					a.refuse(msg, name, "depends_on")
					continue
				}

				all = append(all, newDependency(a.text(target)))
			}
		case map[string]any:
			for _, target := range slices.Sorted(maps.Keys(v)) {
				dep := newDependency(target)
				long, ok := v[target].(map[string]any)
				if !ok {
					msg := fmt.Sprintf("services.%s.depends_on.%s must be a mapping", name, target)
					a.refuse(msg, name, "depends_on", target)
				}

				if c, ok := long["condition"]; ok {
					dep.condition = a.text(c)
				}

				if r, ok := long["required"].(bool); ok {
					dep.required = r
				}

				if r, ok := long["restart"]; ok {
					dep.restart = new(a.text(r) == "true")
				}

				a.checkDependencyKeys(long, "services", name, "depends_on", target)
				if !slices.Contains(conditions, dep.condition) {
					msg := fmt.Sprintf("services.%s.depends_on.%s.condition %q is not one of %s",
						name, target, dep.condition, strings.Join(conditions, ", "))
					a.refuse(msg, name, "depends_on", target, "condition")
					continue
				}

				all = append(all, dep)
			}
		default:
			a.refuse(fmt.Sprintf("services.%s.depends_on must be a list or a mapping", name), name, "depends_on")
		}
	}

	for _, dep := range all {
		if dep.required {
			a.checkDefined(name, dep.service, name, "depends_on", dep.service)
		}

		if a.isDefined(dep.service) { // a later file overrides an earlier one
			isSame := func(o dependency) bool { return o.service == dep.service }
			if i := slices.IndexFunc(a.deps[name], isSame); i >= 0 {
				dep.restart = cmp.Or(dep.restart, a.deps[name][i].restart)
			}
			a.deps[name] = append(slices.DeleteFunc(a.deps[name], isSame), dep)
		}
	}
}

// isDefined reports whether the service is deployed.
func (a *adapter) isDefined(name string) bool {
	return slices.ContainsFunc(a.files, func(f map[string]any) bool {
		_, ok := mappingAt(f, "services")[name]
		return ok
	})
}

// checkDefined reports whether target is deployed. If not, it refuses the key at path, by which the service needs it.
func (a *adapter) checkDefined(name, target string, path ...string) bool {
	switch profiles, disabled := a.disabled[target]; {
	case a.isDefined(target):
		return true
	case disabled:
		a.refuse(fmt.Sprintf("service %q depends on service %q, whose profiles are not active: use --profile %s",
			name, target, profiles[0]), path...)
	default:
		a.refuse(fmt.Sprintf("service %q depends on undefined service %q", name, target), path...)
	}

	return false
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

// convertHostAccess turns devices, device_cgroup_rules and privileged into labels. A manager rejects them unless the
// swarm allows them.
func (a *adapter) convertHostAccess(name string) {
	var devices []string
	for _, d := range a.takeList(name, "devices") {
		if text := formatDevice(d); text != "" {
			devices = append(devices, text)
			continue
		}

		a.refuse(fmt.Sprintf("services.%s.devices: %v is not HOST[:CONTAINER[:PERMISSIONS]]", name, d), name, "devices")
	}

	if len(devices) > 0 {
		a.setLabel(name, labelDevices, strings.Join(devices, ","))
	}

	var rules []string
	for _, rule := range a.takeList(name, "device_cgroup_rules") {
		rules = append(rules, a.text(rule))
	}
	if len(rules) > 0 {
		a.setLabel(name, cluster.LabelDeviceRules, strings.Join(rules, ","))
	}

	values := a.takeKey(name, "privileged")
	if len(values) > 0 && a.parseBool(values[len(values)-1], "services", name, "privileged") {
		a.setLabel(name, labelPrivileged, "true")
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

	text := a.text(values[len(values)-1])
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
		return
	}

	if hasPolicy || job && policy["condition"] == "any" {
		return // an explicit policy wins, and a completed job is never restarted
	}

	if deploy := ensureDeploy(last); deploy != nil {
		deploy["restart_policy"] = policy
	}
}

// ensureDeploy returns the service's deploy section, creating it if needed. It returns nil if the service or the
// section is not a mapping, which the loader rejects later.
func ensureDeploy(s map[string]any) map[string]any {
	if s != nil && s["deploy"] == nil {
		s["deploy"] = map[string]any{}
	}
	deploy, _ := s["deploy"].(map[string]any)
	return deploy
}

// labelDependencies stores each service's dependencies in a label.
func (a *adapter) labelDependencies() {
	for name, deps := range a.deps {
		a.order[name].sortDependencies(deps)

		var terms, restartsWith []string
		for _, dep := range deps {
			terms = append(terms, dep.service+":"+dep.condition)
			if dep.restart != nil && *dep.restart {
				restartsWith = append(restartsWith, dep.service)
			}
		}

		a.setLabel(name, labelDependsOn, strings.Join(terms, ","))
		if len(restartsWith) > 0 {
			a.setLabel(name, cluster.LabelRestartsWith, strings.Join(restartsWith, ","))
		}
	}
}

// setLabel adds a service label in the last file that defines the service.
func (a *adapter) setLabel(name, label, value string) {
	var last map[string]any
	for s := range a.definitions(name) {
		last = s
	}

	if deploy := ensureDeploy(last); deploy != nil {
		setEntry(deploy, "labels", label, value)
	}
}

// setContainerLabel adds a label of the service's containers in the last file that defines it.
func (a *adapter) setContainerLabel(name, label, value string) {
	all := slices.Collect(a.definitions(name))
	setEntry(all[len(all)-1], "labels", label, value)
}

// setEntry adds an entry to parent[section], which is a mapping, a list of KEY=VALUE, or missing.
func setEntry(parent map[string]any, section, key string, value any) {
	switch entries := parent[section].(type) {
	case []any:
		parent[section] = append(entries, fmt.Sprintf("%s=%v", key, value))
	case map[string]any:
		entries[key] = value
	case nil:
		parent[section] = map[string]any{key: value}
	}
}

// hasEntry reports whether a mapping or a list of KEY[=VALUE] has the key.
func hasEntry(entries any, key string) bool {
	if m, ok := entries.(map[string]any); ok {
		_, found := m[key]
		return found
	}
	return slices.ContainsFunc(asList(entries), func(e any) bool {
		return strings.HasPrefix(fmt.Sprint(e)+"=", key+"=")
	})
}
