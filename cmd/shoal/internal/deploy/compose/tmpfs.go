package compose

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// defaultTmpfsOptions lists the options that every tmpfs mount has anyway.
var defaultTmpfsOptions = []string{"", "rw", "noexec", "nosuid", "nodev"}

// worldWritableOptions lists the spellings of the option that the deploy applies; see [Stack.IsWorldWritable].
var worldWritableOptions = []string{"mode=1777", "mode=01777"}

// IsWorldWritable reports whether an entry of a service's `tmpfs` has mode=1777 for the target. The service's spec
// lacks that mode, since only a deploy can tell whether it would replace the tasks of an unchanged file.
func (s *Stack) IsWorldWritable(service, target string) bool {
	return s.adapter.extrasOf(service).worldWritable[target]
}

var furtherTmpfsOption = regexp.MustCompile(`^(exec|[ug]id=\d{1,9})$`)

// convertTmpfs turns tmpfs and shm_size, which docker/cli silently ignores, into volumes of type tmpfs. As with any
// volume, a later file's mount at the same target wins.
func (a *adapter) convertTmpfs(name string, s map[string]any) {
	for i, volume := range mappings(s["volumes"]) {
		a.convertTmpfsOptions(volume, name, "volumes", strconv.Itoa(i), "tmpfs")
	}

	addMount := func(entry string, path ...string) {
		volume, unsupported := parseTmpfs(entry)
		supported := "size, mode and ro"
		if a.Behavior.ObeysComposeKeys {
			supported = "size, mode, ro, exec, uid and gid"
			unsupported = slices.DeleteFunc(unsupported, func(o string) bool { return a.addTmpfsOption(name, volume, o) })
		}
		if len(unsupported) > 0 {
			a.warn(fmt.Sprintf("services.%s.tmpfs: %s is ignored: a service's tmpfs supports only %s",
				name, strings.Join(unsupported, ","), supported), path...)
		}

		a.convertTmpfsOptions(volume, path...)
		target, options, _ := strings.Cut(entry, ":")
		a.extrasOf(name).worldWritable[target] = slices.ContainsFunc(strings.Split(options, ","), func(o string) bool {
			return slices.Contains(worldWritableOptions, o)
		})

		if list, ok := s["volumes"].([]any); ok || s["volumes"] == nil { // the loader rejects anything else
			s["volumes"] = append(list, volume)
		}
	}

	if v := s["tmpfs"]; v != nil {
		for i, entry := range asList(v) {
			addMount(a.text(entry), name, "tmpfs", strconv.Itoa(i))
		}
	}

	if v := s["shm_size"]; v != nil {
		addMount("/dev/shm:size="+a.text(v), name, "shm_size")
	}

	dropKeys(s, "tmpfs", "shm_size")
}

// addTmpfsOption gives a service's tmpfs an option for which the loader has no field, and reports whether it could.
func (a *adapter) addTmpfsOption(name string, volume map[string]any, option string) bool {
	if !furtherTmpfsOption.MatchString(option) {
		return false
	}

	a.add(name, func(t *swarm.TaskSpec) {
		for i, m := range t.ContainerSpec.Mounts {
			if m.Type == mount.TypeTmpfs && m.Target == volume["target"] {
				o := cmp.Or(m.TmpfsOptions, &mount.TmpfsOptions{})
				o.Options = append(o.Options, strings.Split(option, "="))
				t.ContainerSpec.Mounts[i].TmpfsOptions = o
			}
		}
	})
	return true
}

// convertTmpfsOptions turns the size of a volume's tmpfs into a number and moves its mode into the service's extras.
// path starts with the service's name.
func (a *adapter) convertTmpfsOptions(volume map[string]any, path ...string) {
	options := mappingAt(volume, "tmpfs")
	where := "services." + strings.Join(path, ".")
	if text, ok := options["size"].(string); ok {
		size, err := units.RAMInBytes(a.text(text))
		if err != nil {
			a.refuse(where+": "+err.Error(), path...)
		}

		options["size"] = int(max(size, 0))
	}

	mode := cmp.Or[any](options["mode"], 0)
	path = append(path, "mode")
	if lacksLeadingZero(mode) { // Docker ignores the key, so files with `mode: 1777` work there
		a.warn(fmt.Sprintf("%s: mode %d is read as octal: write 0%[2]d", where, mode), path...)
		mode = fmt.Sprint(mode)
	}

	a.extrasOf(path[0]).tmpfsModes[a.text(volume["target"])] = a.parseMode(mode, path...)
	delete(options, "mode")
}

// asList returns v if it is a list, and otherwise a list of just v.
func asList(v any) []any {
	if list, ok := v.([]any); ok {
		return list
	}
	return []any{v}
}

// parseTmpfs turns TARGET[:OPTION[,OPTION...]] into a volume in long form. It also returns the options that this
// cannot express.
func parseTmpfs(entry string) (volume map[string]any, unsupported []string) {
	target, options, _ := strings.Cut(entry, ":")
	volume = map[string]any{"type": "tmpfs", "target": target}
	for o := range strings.SplitSeq(options, ",") {
		switch key, value, _ := strings.Cut(o, "="); {
		case slices.Contains(defaultTmpfsOptions, o), slices.Contains(worldWritableOptions, o), o == "size=":
		case o == "ro":
			volume["read_only"] = true
		case key == "size", key == "mode":
			setEntry(volume, "tmpfs", key, value)
		default:
			unsupported = append(unsupported, o)
		}
	}

	return volume, unsupported
}
