package crun

import (
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

// defaultTmpfsMode is the kernel's.
const defaultTmpfsMode = 0o1777

// commonTmpfsOptions are those that both runtimes pass to the kernel alike.
var commonTmpfsOptions = []string{
	"rw", "exec", "noexec", "suid", "nosuid", "dev", "nodev", "rprivate", "size", "nr_inodes", "mode", "uid", "gid",
}

func isModeOption(option string) bool { return strings.HasPrefix(option, "mode=") }

// isCommonTmpfs reports whether crun mounts a user's tmpfs as runc does.
func isCommonTmpfs(m specs.Mount) bool {
	isRare := func(option string) bool {
		name, _, _ := strings.Cut(option, "=")
		return !slices.Contains(commonTmpfsOptions, name)
	}
	return slices.ContainsFunc(m.Options, isModeOption) && !slices.ContainsFunc(m.Options, isRare)
}

// SetTmpfsModes gives each tmpfs without a mode the one that runc would choose: that of the directory which it covers
// in the layers, topmost first. crun's own choice depends on its version. If a mode cannot be determined, that tmpfs
// stays without one, and the container needs runc.
//
// Pass only the image's layers, because a runtime creates the missing mount points in the container's own.
func SetTmpfsModes(mounts []specs.Mount, layers []string) {
	lacksMode := func(m specs.Mount) bool { return m.Type == "tmpfs" && !slices.ContainsFunc(m.Options, isModeOption) }
	if !slices.ContainsFunc(mounts, lacksMode) {
		return
	}

	tree := fileTree{layers: layers}
	for i, m := range mounts {
		point, err := tree.resolve(m.Destination)
		if err != nil {
			return
		}

		if lacksMode(m) && !isKernelPath(point) {
			mode, err := tree.readMode(point)
			if err != nil {
				return
			}
			mounts[i].Options = append(slices.Clip(m.Options), fmt.Sprintf("mode=%o", mode))
		}

		if tree.mount(m, point) != nil {
			return
		}
	}
}

// readMode returns the permissions of the directory at a resolved path, or the default if nothing is there.
func (t *fileTree) readMode(path string) (uint32, error) {
	file, err := t.find(path)
	if err != nil || file == "" {
		return defaultTmpfsMode, err
	}

	var info unix.Stat_t
	err = unix.Lstat(file, &info)
	return info.Mode &^ unix.S_IFMT, err
}
