package compose

import (
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// A volume with the options `o: bind` and `device: ./data` is another spelling of the bind mount ./data. No node has
// the project's folder, so such a volume could never be mounted. With an absolute device it stays a volume, and its
// services stay on their node like those with a bind mount.

// findBoundFolder returns the relative path that a volume's definition binds, or "".
func (a *adapter) findBoundFolder(volume map[string]any) string {
	if device := a.findBoundDevice(volume); isRelative(device) {
		return device
	}
	return ""
}

// findBoundDevice returns the path, relative or absolute, that a volume's definition binds, or "".
func (a *adapter) findBoundDevice(volume map[string]any) string {
	options := mappingAt(volume, "driver_opts")
	device, _ := options["device"].(string)
	isLocal := volume["driver"] == nil || volume["driver"] == "local"
	isBind := a.hasMountOption(volume, "bind") || a.hasMountOption(volume, "rbind")
	if !isLocal || !isBind {
		return ""
	}
	return a.text(device)
}

// hasMountOption reports whether the driver option `o` of a volume's definition lists an option.
func (a *adapter) hasMountOption(volume map[string]any, option string) bool {
	list, _ := mappingAt(volume, "driver_opts")["o"].(string)
	return slices.Contains(strings.Split(a.text(list), ","), option)
}

// convertFolderVolumes turns the mounts of the volumes that bind a relative path into bind mounts of that path.
func (a *adapter) convertFolderVolumes() {
	if !a.IsComposeMode {
		return
	}

	volumes := map[string]map[string]any{}
	for _, f := range a.files {
		for name := range mappingAt(f, "volumes") {
			if volume := mappingAt(f, "volumes", name); a.findBoundFolder(volume) != "" {
				volumes[name] = volume
			}
		}
	}

	for _, name := range a.serviceNames() {
		for s := range a.definitions(name) {
			entries, _ := s["volumes"].([]any)
			for i, entry := range entries {
				if v := parseMount(entry); v.Type == "volume" && volumes[v.Source] != nil {
					entries[i] = a.convertToBind(entry, volumes[v.Source])
				}
			}
		}
	}
}

// convertToBind returns the bind mount that an entry of `volumes` stands for, given its volume's definition.
func (a *adapter) convertToBind(entry any, volume map[string]any) map[string]any {
	v := parseMount(entry)
	subpath, _ := mappingAt(mappingOf(entry), "volume")["subpath"].(string)
	isReadOnly := v.ReadOnly || castValue(mappingOf(entry)["read_only"], asBool) == true
	return map[string]any{
		"type":      "bind",
		"source":    FormatPath(filepath.Join(a.findBoundFolder(volume), subpath)),
		"target":    v.Target,
		"read_only": isReadOnly || a.hasMountOption(volume, "ro"),
	}
}

// noteHostVolume adds an entry of `volumes` to a.hostFolders if it names a volume that binds a folder of the node. A
// preview gets an ordinary volume instead.
func (a *adapter) noteHostVolume(name string, entry any) {
	v := parseMount(entry)
	if v.Type != "volume" || !a.IsComposeMode || a.Preview != nil || a.isGlobal(name) {
		return
	}

	for _, f := range a.files {
		volume := mappingAt(f, "volumes", v.Source)
		device := path.Clean(a.findBoundDevice(volume))
		isOneFolder := path.IsAbs(device) && !strings.Contains(device, "{{")
		if !isOneFolder || volume["external"] == true || cluster.IsSystemPath(device) {
			continue
		}

		a.hostFolders = append(a.hostFolders, hostFolder{
			service:   name,
			path:      device,
			isWritten: !v.ReadOnly && !a.hasMountOption(volume, "ro"),
			isVolume:  true,
		})
	}
}

// runsWithoutAnchor reports whether a deployed service mounts its folder already, and lacks an anchor. A new anchor
// would replace the tasks of an unchanged file, and could tie them to a node that does not have the folder's data.
func (s *Stack) runsWithoutAnchor(own hostFolder, anchor string) bool {
	if s.adapter.DeployedMounts == nil {
		return false
	}

	mounts := s.adapter.DeployedMounts(s.namespace.Scope(own.service))
	isOwn := func(m mount.Mount) bool { return cluster.HostFolderOf(m) == own.path }
	isAnchor := func(m mount.Mount) bool { return m.Source == anchor }
	return slices.ContainsFunc(mounts, isOwn) && !slices.ContainsFunc(mounts, isAnchor)
}

// warnOfUnanchoredFolder warns that a service could leave a folder behind, unless a constraint names its node.
func (a *adapter) warnOfUnanchoredFolder(name string, spec *swarm.ServiceSpec, folder string) {
	namesNode := func(expr string) bool {
		c, err := cluster.ParseConstraint(expr)
		return err == nil && !c.Not && (c.Key == "node.hostname" || c.Key == "node.id")
	}
	if p := spec.TaskTemplate.Placement; p != nil && slices.ContainsFunc(p.Constraints, namesNode) {
		return
	}

	a.warn(fmt.Sprintf("services.%s.volumes: the service can move to another node, without the data in %s: "+
		"add node.hostname==NODE to deploy.placement.constraints, for the node that runs it", name, folder),
		name, "volumes")
}
