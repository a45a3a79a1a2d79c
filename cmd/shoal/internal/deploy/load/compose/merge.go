package compose

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/override"
	"github.com/docker/cli/cli/compose/loader"
	"github.com/docker/cli/cli/compose/types"
)

// mergeFile merges doc, which comes from the last of a.sources, into base. It goes key by key, so that a value which
// does not fit is found.
func (a *adapter) mergeFile(base, doc map[string]any) {
	for section, v := range cloneValue(doc) {
		objects, later := mappingAt(base, section), mappingOf(v)
		if objects == nil || later == nil || section != "services" && !slices.Contains(objectSections, section) {
			replaceUnlessEmpty(base, section, v)
			continue
		}

		for name, v := range later {
			object, keys := mappingAt(objects, name), mappingOf(v)
			if object == nil || keys == nil {
				replaceUnlessEmpty(objects, name, v)
				continue
			}

			dropReplaced(section, object, keys)
			for key, v := range keys {
				if section == "services" && dropScalarForNames(object, key, v) {
					a.warnIgnored("write it as a list or a mapping", section, name, key)
				} else if !mergeKey(section, object, key, v) {
					msg := fmt.Sprintf("%s.%s.%s does not fit its value in an earlier file: "+
						"write both in one form, or replace it with !override", section, name, key)
					a.record(finding{text: msg, fatal: true}, a.sources, section, name, key)
				}
			}
		}
	}
}

// dropScalarForNames reports whether a later file has a single value for a service's key that lists names, which a
// merge has always ignored. It then removes such a value from the service too.
func dropScalarForNames(service map[string]any, key string, later any) bool {
	isScalar := func(v any) bool {
		_, isList := v.([]any)
		return v != nil && !isList && mappingOf(v) == nil
	}
	if key != "networks" && key != "depends_on" || service[key] == nil || !isScalar(later) {
		return false
	}

	if isScalar(service[key]) {
		delete(service, key)
	}
	return true
}

func mappingOf(v any) map[string]any {
	m, _ := v.(map[string]any)
	return m
}

func replaceUnlessEmpty(m map[string]any, key string, v any) {
	if v != nil || m[key] == nil {
		m[key] = v
	}
}

// mergeKey merges a later file's value into a key of an object. It reports whether the two values fit together.
func mergeKey(section string, object map[string]any, key string, later any) (ok bool) {
	earlierList, _ := object[key].([]any)
	laterList, isList := later.([]any)
	switch {
	case key == "command", key == "entrypoint": // if empty, the image's applies again
		object[key] = later
		return true
	case object[key] == nil, later == nil, key == "external", strings.HasPrefix(key, "x-"):
		replaceUnlessEmpty(object, key, later)
		return true
	case slices.Contains([]string{"ports", "secrets", "configs", "tmpfs"}, key) && isList && earlierList != nil:
		object[key] = append(earlierList, laterList...) // see dropReplaced
		return true
	case key == "labels":
		section = "services" // only there does the package take both a list and a mapping, and drop repetitions
	}

	defer func() { ok = recover() == nil && ok }() // the package trusts a schema that has not been checked yet

	document := func(v any) map[string]any {
		return map[string]any{section: map[string]any{"name": map[string]any{key: v}}}
	}
	merged, err := override.Merge(document(cloneValue(object[key])), document(later))
	if err != nil {
		return false
	}

	restoreRepetitions(merged, document(object[key]), document(later))
	_, _ = override.EnforceUnicity(merged) // it works in place; the loader reports a malformed entry
	object[key] = mappingAt(merged, section, "name")[key]
	return true
}

// restoreRepetitions gives the appended lists of merged the repeated entries back that compose-go drops. A constraint
// or a hook that two files have is in the spec twice, and a change of that would replace the service's tasks.
func restoreRepetitions(merged, earlier, later map[string]any) {
	for key, v := range merged {
		first, second := earlier[key], later[key]
		if first == nil || second == nil {
			continue
		}

		_, isList := v.([]any)
		switch {
		case !isList:
			restoreRepetitions(mappingOf(v), mappingOf(first), mappingOf(second))
		case key == "test", key == "config": // of healthcheck and ipam, which are not appended
		case key == "extra_hosts" && mappingOf(second) == nil: // only what the earlier file has is dropped
			hosts := asList(v)[:countHosts(first)]
			isEarlier := func(host any) bool { return slices.Contains(hosts, host) }
			merged[key] = slices.Concat(hosts, slices.DeleteFunc(asList(second), isEarlier))
		case mappingOf(first) == nil && mappingOf(second) == nil:
			merged[key] = slices.Concat(asList(first), asList(second))
		}
	}
}

// countHosts returns the number of lines that a value of extra_hosts stands for.
func countHosts(v any) (count int) {
	if mappingOf(v) == nil {
		return len(asList(v))
	}

	for _, addresses := range mappingOf(v) {
		count += len(asList(addresses))
	}
	return count
}

// contentKeys are the keys that say where a secret or config comes from.
var contentKeys = []string{"file", "environment", "content", "driver", "external", commandKey}

// dropReplaced removes from an object what a later file's keys replace under another key or in another spelling.
func dropReplaced(section string, object, later map[string]any) {
	if section == "services" {
		dropReplacedPorts(object, later)
		dropSameTargets(object, later, mountTarget, "volumes", "tmpfs", "shm_size")
		dropSameTargets(object, later, fileTarget, "secrets")
		dropSameTargets(object, later, fileTarget, "configs")
		return
	}

	isSet := func(key string) bool { return later[key] != nil && castValue(later[key], asBool) != false }
	switch {
	case isSet("external"):
		maps.DeleteFunc(object, func(key string, _ any) bool { return key != "name" })
	case (section == "secrets" || section == "configs") && slices.ContainsFunc(contentKeys, isSet):
		dropKeys(object, contentKeys...)
	}
}

// dropSameTargets removes the entries under the keys of service that have the target of one under those of later.
func dropSameTargets(service, later map[string]any, target func(key string, entry any) string, keys ...string) {
	replaced := map[string]bool{}
	for _, key := range keys {
		for _, entry := range asList(later[key]) {
			replaced[target(key, entry)] = replaced[target(key, entry)] || entry != nil
		}
	}

	for _, key := range keys {
		isReplaced := func(entry any) bool { return replaced[target(key, entry)] }
		if list, ok := service[key].([]any); ok {
			service[key] = slices.DeleteFunc(list, isReplaced)
		} else if isReplaced(service[key]) {
			delete(service, key)
		}
	}
}

// mountTarget returns the path at which an entry of volumes, tmpfs or shm_size is mounted.
func mountTarget(key string, entry any) string {
	text, short := entry.(string)
	switch {
	case key == "shm_size":
		return "/dev/shm"
	case key == "tmpfs":
		text, _, _ = strings.Cut(text, ":")
	case short:
		volume, _ := loader.ParseVolume(text) // the loader reports the error
		text = volume.Target
	default:
		text, _ = mappingOf(entry)["target"].(string)
	}

	return path.Clean(text)
}

// fileTarget returns the path at which an entry of secrets or configs is mounted.
func fileTarget(key string, entry any) string {
	short, _ := entry.(string)
	source, _ := mappingOf(entry)["source"].(string)
	target, _ := mappingOf(entry)["target"].(string)

	target = cmp.Or(target, source, short)
	if key == "secrets" && !path.IsAbs(target) {
		return path.Join("/run/secrets", target)
	}
	return path.Join("/", target)
}

// dropReplacedPorts removes the ports of service that later publishes too. Compose would keep both, which in a swarm
// cannot work.
func dropReplacedPorts(service, later map[string]any) {
	entries, ok := service["ports"].([]any)
	if !ok || later["ports"] == nil {
		return
	}

	replaced := map[portKey]bool{}
	for _, entry := range asList(later["ports"]) {
		_, ports := parsePorts(entry)
		for _, p := range ports {
			replaced[portKeyOf(p)] = true
		}
	}

	isReplaced := func(p types.ServicePortConfig) bool { return replaced[portKeyOf(p)] }
	kept := []any{}
	for _, entry := range entries {
		host, ports := parsePorts(entry)
		if !slices.ContainsFunc(ports, isReplaced) {
			kept = append(kept, entry)
			continue
		}

		for _, p := range slices.DeleteFunc(ports, isReplaced) { // the rest of a range
			kept = append(kept, map[string]any{
				"host_ip":   host,
				"published": int(p.Published),
				"target":    int(p.Target),
				"protocol":  p.Protocol,
				"mode":      p.Mode,
			})
		}
	}

	service["ports"] = kept
}
