package compose

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

// This file converts the keys that need two services on one host. See docs/internals/design/replicas.md.

// namesContainer reports whether the value of a key such as network_mode names another service or container.
func namesContainer(value string) bool {
	return strings.HasPrefix(value, "service:") || strings.HasPrefix(value, "container:")
}

// tie makes a service start after, and on one node with, the one that its key names as service:NAME or container:NAME.
// It returns that service, or "" after a refusal.
func (a *adapter) tie(name, key, value string) string {
	kind, target, _ := strings.Cut(value, ":")
	if kind == "container" {
		all := a.serviceNames()
		i := slices.IndexFunc(all, func(other string) bool { return a.lastValue(other, "container_name") == target })
		if i < 0 {
			a.refuse(fmt.Sprintf("services.%s.%s: no service of the stack has the container_name %s: add it to the file",
				name, key, target), name, key)
			return ""
		}
		target = all[i]
	}

	switch {
	case !a.checkDefined(name, target, name, key):
		return ""
	case a.isGlobal(name) && !a.isGlobal(target):
		a.refuse(fmt.Sprintf("services.%s.%s: %s runs on one node only: make both global, or neither", name, key, target),
			name, key)
		return ""
	}

	e := a.extrasOf(name)
	e.tiedTo = append(e.tiedTo, target)
	return target
}

// lastValue returns what the last file that sets it has at a path below a service, or nil.
func (a *adapter) lastValue(name string, keys ...string) (value any) {
	for s := range a.definitions(name) {
		if v := mappingAt(s, keys[:len(keys)-1]...)[keys[len(keys)-1]]; v != nil {
			value = v
		}
	}
	return value
}

func (a *adapter) isGlobal(name string) bool {
	return strings.HasPrefix(fmt.Sprint(a.lastValue(name, "deploy", "mode")), "global")
}

// convertNamespaces reads pid and ipc where they name another service.
func (a *adapter) convertNamespaces(name string) {
	if !a.IsComposeMode {
		return
	}

	if pid, _ := a.lastValue(name, "pid").(string); namesContainer(pid) {
		a.takeKey(name, "pid")
		a.setContainerLabel(name, cluster.LabelPIDOf, a.tie(name, "pid", pid))
	}

	if ipc, _ := a.lastValue(name, "ipc").(string); namesContainer(ipc) {
		a.takeKey(name, "ipc")
		a.refuse(fmt.Sprintf("services.%s.ipc: a task cannot share the memory of %s: remove the key, and mount one "+
			"volume at /dev/shm in both", name, ipc), name, "ipc")
	}
}

// convertVolumesFrom gives a service the mounts that the files name for those in its volumes_from. Only the swarm knows
// the volumes of their images, so a label asks for those. It returns the entries of that label.
func (a *adapter) convertVolumesFrom(name string) []string {
	if !a.IsComposeMode || !a.hasKey(name, "volumes_from") {
		return a.extrasOf(name).volumesFrom
	}

	e, entries := a.extrasOf(name), a.takeList(name, "volumes_from")
	for _, entry := range slices.Backward(entries) { // the last one wins
		from, isReadOnly := strings.CutSuffix(strings.TrimSuffix(a.text(entry), ":rw"), ":ro")
		if !namesContainer(from) {
			from = "service:" + from
		}

		from = a.tie(name, "volumes_from", from)
		if from == "" {
			continue
		}

		for _, source := range append([]string{from}, a.convertVolumesFrom(from)...) {
			if isReadOnly {
				source = strings.TrimSuffix(source, ":ro") + ":ro"
			}
			if !slices.Contains(e.volumesFrom, source) {
				e.volumesFrom = append(e.volumesFrom, source)
			}
		}
		a.inheritMounts(name, from, isReadOnly)
	}

	a.setLabel(name, cluster.LabelVolumesFrom, strings.Join(e.volumesFrom, ","))
	return e.volumesFrom
}

// mountsOf returns the entries of a service's volumes.
func (a *adapter) mountsOf(name string) (entries []any) {
	for s := range a.definitions(name) {
		list, _ := s["volumes"].([]any)
		entries = append(entries, list...)
	}
	return entries
}

// inheritMounts gives a service another's named volumes and binds, at the paths where it has none.
func (a *adapter) inheritMounts(name, from string, isReadOnly bool) {
	all := slices.Collect(a.definitions(name))
	for _, entry := range a.mountsOf(from) {
		v := parseMount(entry)
		isThere := func(own any) bool { return path.Clean(parseMount(own).Target) == path.Clean(v.Target) }
		if v.Source == "" || slices.ContainsFunc(a.mountsOf(name), isThere) {
			continue
		}

		if long := mappingOf(entry); long != nil {
			long = maps.Clone(long)
			long["read_only"], entry = v.ReadOnly || isReadOnly, long
		} else if isReadOnly {
			entry = v.Source + ":" + v.Target + ":ro"
		}

		list, _ := all[len(all)-1]["volumes"].([]any)
		all[len(all)-1]["volumes"] = append(list, entry)
	}
}

// labelCompanions gives the services that are tied to each other one value of [cluster.LabelTogether], and their order.
func (a *adapter) labelCompanions() {
	groups := map[string]string{} // each is named after one of its services
	merge := func(name, target string) {
		from, to := cmp.Or(groups[name], name), cmp.Or(groups[target], target)
		groups[name], groups[target] = to, to
		for other, group := range groups {
			if group == from {
				groups[other] = to
			}
		}
	}

	for _, name := range a.serviceNames() {
		for _, target := range a.extrasOf(name).tiedTo {
			a.dependOn(name, target)
			if !a.isGlobal(target) {
				merge(name, target)
			}
		}
	}
	for name := range groups {
		if a.hasLabel(name, cluster.LabelTogether) {
			a.refuse(fmt.Sprintf("service %s shares a namespace or volumes, which decides its label %s: remove that",
				name, cluster.LabelTogether), name, "deploy", "labels")
		}
	}

	if reader := a.findSocketReader(); reader != "" && a.IsComposeMode {
		for _, name := range a.serviceNames() {
			if name != reader && a.followsReader(name, reader) {
				merge(name, reader)
			}
		}
	}

	for name, group := range groups {
		a.setLabel(name, cluster.LabelTogether, group)
	}
}

func (a *adapter) hasLabel(name, label string) bool {
	return slices.ContainsFunc(slices.Collect(a.definitions(name)), func(s map[string]any) bool {
		return hasEntry(mappingAt(s, "deploy")["labels"], label)
	})
}

// dependOn makes a service start after another, unless the files settle its order.
func (a *adapter) dependOn(name, target string) {
	isTarget := func(d dependency) bool { return d.service == target }
	if !a.hasLabel(name, labelDependsOn) && !slices.ContainsFunc(a.deps[name], isTarget) {
		a.deps[name] = append(a.deps[name], newDependency(target))
	}
}

// asksForServices matches the settings of a program that asks the socket for the swarm's services, not for containers.
var asksForServices = regexp.MustCompile(`(?i)providers[._]swarm|swarm_?mode|traefik\.http|swarm\.cronjob|\bcaddy[.:=]`)

// findSocketReader returns a service that looks for the stack's containers on its node's Docker socket, or "".
func (a *adapter) findSocketReader() (reader string) {
	isSocket := func(entry any) bool { return path.Base(parseMount(entry).Source) == "docker.sock" }
	for _, name := range a.serviceNames() {
		settings := []any{a.lastValue(name, "deploy", "labels")}
		if slices.ContainsFunc(a.mountsOf(name), isSocket) && !a.isGlobal(name) && !a.hasLabel(name, cluster.LabelTogether) {
			reader = cmp.Or(reader, name)
			settings = append(settings, a.lastValue(name, "command"), a.lastValue(name, "environment"))
		}
		if asksForServices.MatchString(fmt.Sprint(settings)) {
			return ""
		}
	}
	return reader
}

// followsReader reports whether the files leave it open where a service runs, or say the same as for the reader.
func (a *adapter) followsReader(name, reader string) bool {
	own := a.lastValue(name, "deploy", "placement")
	return !a.isGlobal(name) && !a.hasLabel(name, cluster.LabelTogether) &&
		(own == nil || fmt.Sprint(own) == fmt.Sprint(a.lastValue(reader, "deploy", "placement")))
}
