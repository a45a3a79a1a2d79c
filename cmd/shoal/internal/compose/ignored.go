package compose

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/compose/types"
)

// ignoredKeys says what follows from ignoring a key of a service, where that is more than nothing.
var ignoredKeys = map[string]string{
	"container_name": "that name will not resolve: use the service's name, or give it `aliases` on a network",
	"links":          "services reach each other by their names, and a link's alias will not resolve",
	"external_links": "services reach each other by their names, and a link's alias will not resolve",
	"oom_score_adj":  "the tasks keep the default score",
}

// mountOptions lists the options of a mount that have an effect, by the key that holds them.
var mountOptions = map[string][]string{
	"bind":   {"propagation"},
	"volume": {"nocopy", "subpath"},
	"tmpfs":  {"size"},
}

// checkKeys reports the remaining keys of a service that a deploy rejects or ignores.
func (a *adapter) checkKeys(name string) {
	for s := range a.definitions(name) {
		for key := range s {
			switch {
			case types.ForbiddenProperties[key] != "":
				a.refuse(fmt.Sprintf("services.%s.%s is refused: %s", name, key, types.ForbiddenProperties[key]), name, key)
				delete(s, key)
			case ignoredKeys[key] != "":
				a.warnIgnored(ignoredKeys[key], "services", name, key)
			case slices.Contains(types.UnsupportedProperties, key), slices.Contains(composeOnlyKeys, key):
				a.warnIgnored("a service has no such setting", "services", name, key)
			}
		}

		for network := range mappingAt(s, "networks") {
			for _, key := range []string{"ipv4_address", "ipv6_address"} {
				if mappingAt(s, "networks", network)[key] != nil {
					a.warnIgnored("tasks get their addresses from the swarm: reach them by the service's name",
						"services", name, "networks", network, key)
				}
			}
		}

		for i, mount := range mappings(s["volumes"]) {
			a.checkMountOptions(mount, "services", name, "volumes", strconv.Itoa(i))
		}

		dropKeys(s, composeOnlyKeys...)
	}
}

// checkMountOptions warns about the options of the mount at path that have no effect, or not the one expected.
func (a *adapter) checkMountOptions(mount map[string]any, path ...string) {
	for kind, known := range mountOptions {
		options := mappingAt(mount, kind)
		for _, key := range slices.Sorted(maps.Keys(options)) {
			at := slices.Concat(path, []string{kind, key})
			switch {
			case key == "create_host_path" && options[key] == false:
			case key == "create_host_path":
				a.warnIgnored(fmt.Sprintf("create %v on every node that may run the service", mount["source"]), at...)
			case !slices.Contains(known, key):
				a.warnIgnored("a service's mount has no such option", at...)
			}
		}
	}
}

// checkObjectKeys warns about the keys of volumes and secrets that have no effect.
func (a *adapter) checkObjectKeys(f map[string]any) {
	for name := range mappingAt(f, "volumes") {
		if mappingAt(f, "volumes", name)["x-cluster-spec"] != nil {
			a.warnIgnored("there are no cluster volumes", "volumes", name, "x-cluster-spec")
		}
	}

	for name := range mappingAt(f, "secrets") {
		if secret := mappingAt(f, "secrets", name); secret["environment"] != nil && secret["content"] != nil {
			a.warnIgnored("the value comes from `environment`", "secrets", name, "content")
		}
	}
}

// warnAboutSubpaths names the folders that a new service needs in volumes which start empty.
func (s *Stack) warnAboutSubpaths(svc types.ServiceConfig) {
	a := s.adapter
	for _, v := range svc.Volumes {
		if v.Volume == nil || v.Volume.Subpath == "" {
			continue
		}

		volume := s.config.Volumes[v.Source]
		mayHaveData := volume.External.External || len(volume.DriverOpts) > 0
		if !mayHaveData && (a.IsDeployed == nil || !a.IsDeployed(s.namespace.Scope(svc.Name))) {
			a.warn(fmt.Sprintf("services.%s.volumes: subpath %s is not created, so tasks fail until volume %s has it",
				svc.Name, v.Volume.Subpath, v.Source), svc.Name, "volumes")
		}
	}
}

// warnIgnored warns that the key at path has no effect.
func (a *adapter) warnIgnored(consequence string, path ...string) {
	a.record(finding{text: strings.Join(path, ".") + " is ignored: " + consequence}, a.sources, path...)
}
