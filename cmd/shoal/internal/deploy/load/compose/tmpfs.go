package compose

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"
)

// defaultTmpfsOptions lists the options that every tmpfs mount has anyway.
var defaultTmpfsOptions = []string{"", "rw", "noexec", "nosuid", "nodev"}

// worldWritableOptions lists the spellings of an option that only the mode compose obeys.
var worldWritableOptions = []string{"mode=1777", "mode=01777"}

var furtherTmpfsOption = regexp.MustCompile(`^(exec|[ug]id=\d{1,9})$`)

// convertTmpfs turns tmpfs and shm_size, which docker/cli silently ignores, into volumes of type tmpfs. As with any
// volume, a later file's mount at the same target wins.
func (a *adapter) convertTmpfs(name string, s map[string]any) {
	for i, volume := range mappings(s["volumes"]) {
		a.convertTmpfsOptions(volume, name, "volumes", strconv.Itoa(i), "tmpfs")
	}

	addMount := func(entry string, path ...string) {
		volume, unsupported := a.parseTmpfs(entry)
		supported := "size, mode and ro"
		if a.IsComposeMode {
			supported = "size, mode, ro, exec, uid and gid"
			unsupported = slices.DeleteFunc(unsupported, func(o string) bool { return a.addTmpfsOption(name, volume, o) })
		}
		if len(unsupported) > 0 {
			a.warn(fmt.Sprintf("services.%s.tmpfs: %s is ignored: a service's tmpfs supports only %s",
				name, strings.Join(unsupported, ","), supported), path...)
		}

		a.convertTmpfsOptions(volume, path...)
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

	target, options := volume["target"].(string), a.extrasOf(name).tmpfsOptions
	options[target] = append(options[target], strings.Split(option, "="))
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
func (a *adapter) parseTmpfs(entry string) (volume map[string]any, unsupported []string) {
	target, options, _ := strings.Cut(entry, ":")
	volume = map[string]any{"type": "tmpfs", "target": target}
	for o := range strings.SplitSeq(options, ",") {
		switch key, value, _ := strings.Cut(o, "="); {
		case slices.Contains(defaultTmpfsOptions, o), o == "size=":
		case slices.Contains(worldWritableOptions, o) && !a.IsComposeMode:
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
