package compose

import (
	"path/filepath"
	"slices"
	"strings"
)

// A volume with the options `o: bind` and `device: ./data` is another spelling of the bind mount ./data. No node has
// the project's folder, so such a volume could never be mounted.

// findBoundFolder returns the relative path that a volume's definition binds, or "".
func (a *adapter) findBoundFolder(volume map[string]any) string {
	options := mappingAt(volume, "driver_opts")
	device, _ := options["device"].(string)
	isLocal := volume["driver"] == nil || volume["driver"] == "local"
	isBind := a.hasMountOption(volume, "bind") || a.hasMountOption(volume, "rbind")
	if !isLocal || !isBind || !isRelative(a.text(device)) {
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
	if !a.Behavior.CopiesRelativeSources {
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
					entries[i] = a.spellAsBind(entry, volumes[v.Source])
				}
			}
		}
	}
}

// spellAsBind returns the bind mount that an entry of `volumes` stands for, given its volume's definition.
func (a *adapter) spellAsBind(entry any, volume map[string]any) map[string]any {
	v := parseMount(entry)
	subpath, _ := mappingAt(mappingOf(entry), "volume")["subpath"].(string)
	isReadOnly := v.ReadOnly || castValue(mappingOf(entry)["read_only"], asBool) == true
	return map[string]any{
		"type":      "bind",
		"source":    SpellPath(filepath.Join(a.findBoundFolder(volume), subpath)),
		"target":    v.Target,
		"read_only": isReadOnly || a.hasMountOption(volume, "ro"),
	}
}
