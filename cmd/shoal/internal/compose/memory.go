package compose

import (
	"fmt"
	"slices"
	"strings"

	"github.com/docker/go-units"
)

// memory makes mounts of `tmpfs` and `shm_size`, which docker/cli passes over without a word: a service has its files in
// memory as a volume of that type. What a later file mounts at the same place counts, as with all volumes.
func (a *adaptation) memory(name string, s map[string]any) {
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

		if list, ok := s["volumes"].([]any); ok || s["volumes"] == nil { // else the loader refuses it
			s["volumes"] = append(list, v)
		}
	}

	if v := s["tmpfs"]; v != nil {
		for _, entry := range listed(v) {
			target, size, _ := tmpfs(a.text(entry))
			mount("tmpfs", target, size)
		}

		a.drop(s, "tmpfs")
	}

	if v := s["shm_size"]; v != nil {
		mount("shm_size", "/dev/shm", a.text(v))
		a.drop(s, "shm_size")
	}
}

// listed is what a key says that has one value or a list.
func listed(v any) []any {
	if list, ok := v.([]any); ok {
		return list
	}
	return []any{v}
}

// always are options that files in memory have anyway.
var always = []string{"", "rw", "noexec", "nosuid", "nodev", "mode=1777", "mode=01777"}

// tmpfs reads an entry of `tmpfs`, TARGET[:OPTION[,OPTION…]]; others are the options that a service's mount cannot have.
func tmpfs(entry string) (target, size string, others []string) {
	target, options, _ := strings.Cut(entry, ":")
	for o := range strings.SplitSeq(options, ",") {
		if n, ok := strings.CutPrefix(o, "size="); ok {
			size = n
		} else if !slices.Contains(always, o) {
			others = append(others, o)
		}
	}

	return target, size, others
}
