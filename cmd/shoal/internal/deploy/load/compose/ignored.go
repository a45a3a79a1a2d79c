package compose

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/compose/loader"
	"github.com/docker/cli/cli/compose/types"
)

// ignoredKeys holds the consequence of ignoring a service's key, for those keys that have one.
var ignoredKeys = map[string]string{
	"external_links": "services reach each other by their names, and a link's alias will not resolve",
	"oom_score_adj":  "the tasks keep the default score",
}

const (
	useResources  = "set limits under deploy.resources"
	noSuchSetting = "a service has no such setting"
)

// refusedKeys holds the advice for the keys of the Compose specification that docker/cli would call unknown.
var refusedKeys = map[string]string{
	"annotations":      "use labels",
	"blkio_config":     noSuchSetting,
	"cgroup":           noSuchSetting,
	"cpu_count":        useResources,
	"cpu_percent":      useResources,
	"cpu_rt_period":    useResources,
	"cpu_rt_runtime":   useResources,
	"models":           "run the model's server as a service",
	"oom_kill_disable": noSuchSetting,
	"provider":         "every service needs an image",
	"storage_opt":      noSuchSetting,
	"umask":            "set it in the entrypoint, as in sh -c 'umask 027 && exec app'",
	"use_api_socket":   "mount the socket under `volumes`",
	"uts":              noSuchSetting,
}

// mountOptions lists the options of a mount that have an effect, by the key that holds them.
var mountOptions = map[string][]string{
	"bind":   {"propagation"},
	"volume": {"nocopy", "subpath"},
	"tmpfs":  {"size"},
}

// shortMountOptions lists what may follow SOURCE:TARGET. The last three mean nothing on Linux.
var shortMountOptions = []string{
	"", "ro", "rw", "nocopy", "private", "rprivate", "shared", "rshared", "slave", "rslave",
	"cached", "consistent", "delegated",
}

// checkKeys reports the remaining keys of a service that a deploy rejects or ignores.
func (a *adapter) checkKeys(name string) {
	for s := range a.definitions(name) {
		for key := range s {
			switch reason := cmp.Or(types.ForbiddenProperties[key], refusedKeys[key]); {
			case reason != "":
				a.refuse(fmt.Sprintf("services.%s.%s is refused: %s", name, key, reason), name, key)
				delete(s, key)
			case key == "links", key == "security_opt", key == "pull_policy": // see applyMode
			case key == "develop" && a.IsComposeMode: // `docker compose up` passes over it too
			case ignoredKeys[key] != "":
				a.warnIgnored(ignoredKeys[key], "services", name, key)
			case slices.Contains(types.UnsupportedProperties, key), slices.Contains(composeOnlyKeys, key):
				a.warnIgnored(noSuchSetting, "services", name, key)
			}
		}

		for network := range mappingAt(s, "networks") {
			const aliasKey = "use_service_name_alias"
			if castValue(mappingAt(s, "networks", network)[aliasKey], asBool) == false {
				a.warnIgnored("a service has its name on all its networks",
					"services", name, "networks", network, aliasKey)
			}
			delete(mappingAt(s, "networks", network), aliasKey)

			for _, key := range []string{"ipv4_address", "ipv6_address"} {
				if mappingAt(s, "networks", network)[key] != nil {
					a.warnIgnored("tasks get their addresses from the swarm: reach them by the service's name",
						"services", name, "networks", network, key)
				}
			}
		}

		a.checkReferenceKeys(name, "secrets", s["secrets"])
		a.checkReferenceKeys(name, "configs", s["configs"])
		for i, mount := range asList(s["volumes"]) {
			a.checkMountOptions(mount, "services", name, "volumes", strconv.Itoa(i))
		}

		check := mappingAt(s, "healthcheck")
		if a.IsComposeMode && castValue(check["disable"], asBool) == true {
			delete(check, "test") // as when an override file turns the check off; docker/cli would refuse the two
		}

		dropKeys(s, composeOnlyKeys...)
	}
}

// checkMountOptions warns about the options of the mount at path that have no effect, or not the one expected.
func (a *adapter) checkMountOptions(entry any, path ...string) {
	if short, ok := entry.(string); ok {
		volume, _ := loader.ParseVolume(short) // the loader reports the error
		_, options, _ := strings.Cut(short, ":"+volume.Target+":")
		for option := range strings.SplitSeq(options, ",") {
			// SELinux's labels matter only for a path of the node.
			isMoot := strings.EqualFold(option, "z") && a.IsComposeMode &&
				(volume.Type != "bind" || a.isCopied(entry))
			switch {
			case meansReadOnly(option) && !volume.ReadOnly:
				a.refuseIneffective(fmt.Sprintf("%s: %s would leave the mount writable: write ro",
					strings.Join(path, "."), option), path...)
			case !slices.Contains(shortMountOptions, option) && !isMoot:
				msg := fmt.Sprintf("%s: %s is ignored: the options are ro, nocopy and propagations such as rslave",
					strings.Join(path, "."), option)
				a.record(finding{text: msg}, a.sources, path...)
			}
		}
	}

	mount := mappingOf(entry)
	for kind, known := range mountOptions {
		options := mappingAt(mount, kind)
		for _, key := range slices.Sorted(maps.Keys(options)) {
			at := slices.Concat(path, []string{kind, key})
			switch {
			case key == "create_host_path" && (options[key] == false || a.IsComposeMode):
			case key == "create_host_path":
				a.warnIgnored(fmt.Sprintf("create %v on every node that may run the service", mount["source"]), at...)
			case meansReadOnly(key) && !isFalse(a.text(options[key])) && a.text(mount["read_only"]) != "true":
				a.refuseIneffective(strings.Join(at, ".")+" would leave the mount writable: "+
					"write `read_only: true` beside `target`", at...)
			case !slices.Contains(known, key):
				a.warnIgnored("a service's mount has no such option", at...)
			}
		}
	}
}

// checkDependencyKeys warns about the keys of the dependency at path that have no effect.
func (a *adapter) checkDependencyKeys(dependency map[string]any, path ...string) {
	for key, v := range dependency {
		isObeyed := key == "condition" || key == "required" || (key == "restart" && a.IsComposeMode)
		if !isObeyed && v != false {
			a.warnIgnored("a dependency's update does not restart this service", append(slices.Clip(path), key)...)
		}
	}
}

// checkObjectKeys warns about the keys of networks, volumes, secrets and configs that have no effect.
func (a *adapter) checkObjectKeys(f map[string]any) {
	for _, section := range []string{"networks", "secrets", "configs"} { // the loader refuses such keys of a volume
		for name := range mappingAt(f, section) {
			object := mappingAt(f, section, name)
			for key := range object {
				if object["external"] == true && key != "external" && key != "name" && !strings.HasPrefix(key, "x-") {
					a.warnIgnored("what is external is used as it is", section, name, key)
				}
			}
		}
	}

	for name := range mappingAt(f, "volumes") {
		if mappingAt(f, "volumes", name)["x-cluster-spec"] != nil {
			a.warnIgnored("there are no cluster volumes", "volumes", name, "x-cluster-spec")
		}

		device := a.findBoundFolder(mappingAt(f, "volumes", name))
		if device != "" && !a.IsComposeMode {
			msg := fmt.Sprintf("volumes.%s: the nodes will not find the device %s: give its full path there, or %s",
				name, device, switchMode)
			a.record(finding{text: msg}, a.sources, "volumes", name, "driver_opts", "device")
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
