package compose

import (
	"fmt"
	"slices"
	"strings"

	"github.com/docker/go-units"
)

// convertTmpfs turns tmpfs and shm_size, which docker/cli silently ignores, into volumes of type tmpfs. As with any
// volume, a later file's mount at the same target wins.
func (a *adapter) convertTmpfs(name string, s map[string]any) {
	mount := func(key, target, size string) {
		v := map[string]any{"type": "tmpfs", "target": target}
		if size != "" {
			n, err := units.RAMInBytes(size)
			if err != nil {
				a.refuse(fmt.Sprintf("services.%s.%s: %s", name, key, err), name, key)
				return
			}

			v["tmpfs"] = map[string]any{"size": int(n)}
		}

		if list, ok := s["volumes"].([]any); ok || s["volumes"] == nil { // the loader rejects anything else
			s["volumes"] = append(list, v)
		}
	}

	if v := s["tmpfs"]; v != nil {
		for _, entry := range asList(v) {
			target, size, _ := parseTmpfs(a.interpolate(entry))
			mount("tmpfs", target, size)
		}

		a.dropKeys(s, "tmpfs")
	}

	if v := s["shm_size"]; v != nil {
		mount("shm_size", "/dev/shm", a.interpolate(v))
		a.dropKeys(s, "shm_size")
	}
}

// asList returns v if it is a list, and otherwise a list of just v.
func asList(v any) []any {
	if list, ok := v.([]any); ok {
		return list
	}
	return []any{v}
}

// defaultTmpfsOptions lists the options that every tmpfs mount has anyway.
var defaultTmpfsOptions = []string{"", "rw", "noexec", "nosuid", "nodev", "mode=1777", "mode=01777"}

// parseTmpfs parses TARGET[:OPTION[,OPTION...]]. It also returns the options that a service's mount cannot express.
func parseTmpfs(entry string) (target, size string, unsupported []string) {
	target, options, _ := strings.Cut(entry, ":")
	for o := range strings.SplitSeq(options, ",") {
		if n, ok := strings.CutPrefix(o, "size="); ok {
			size = n
		} else if !slices.Contains(defaultTmpfsOptions, o) {
			unsupported = append(unsupported, o)
		}
	}

	return target, size, unsupported
}
