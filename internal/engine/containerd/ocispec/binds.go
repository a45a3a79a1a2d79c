package ocispec

import (
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	mounttypes "github.com/moby/moby/api/types/mount"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
)

// bindOptions returns the options of a bind mount. As in Docker, read-only extends to submounts if the kernel and the
// runtime support that.
func (b *Builder) bindOptions(m container.MountPoint, o mounttypes.BindOptions) ([]string, error) {
	list := []string{"rbind"}
	if o.NonRecursive {
		list = []string{"bind"}
	}

	if m.Propagation != "" {
		list = append(list, string(m.Propagation))
	}

	if m.RW {
		return append(list, "rw"), nil
	}
	if o.ReadOnlyNonRecursive && o.ReadOnlyForceRecursive {
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument,
			"mount options conflict: ReadOnlyNonRecursive && ReadOnlyForceRecursive")
	}
	if o.ReadOnlyNonRecursive {
		return append(list, "ro"), nil
	}

	if err := b.Host.checkRecursiveReadOnly(); err != nil {
		if o.ReadOnlyForceRecursive {
			return nil, err
		}

		return append(list, "ro"), nil
	}

	return append(list, "rro"), nil
}

// probeRecursiveReadOnly returns an error if the kernel or the runtime lacks recursive read-only mounts.
func probeRecursiveReadOnly(runtimePath string) error {
	// mount_setattr needs Linux 5.12. An invalid descriptor probes for it without side effects.
	if err := unix.MountSetattr(-1, "x", 0, &unix.MountAttr{}); errors.Is(err, unix.ENOSYS) {
		return ledger.Errorf(errdefs.ErrNotImplemented, "recursive read-only mounts need Linux 5.12")
	}

	var features struct {
		MountOptions []string `json:"mountOptions"`
	}
	out, err := exec.Command(runtimePath, "features").Output()
	if err == nil {
		err = json.Unmarshal(out, &features)
	}

	if err != nil || !slices.Contains(features.MountOptions, "rro") {
		return ledger.Errorf(errdefs.ErrNotImplemented,
			"the runtime %s does not support recursive read-only mounts", runtimePath)
	}

	return nil
}

// rootPropagation returns the rootfs propagation that c's binds require, or "" for the runtime's default. It rejects
// a shared or slave bind whose host mount does not propagate.
func rootPropagation(c *ledger.Container) (string, error) {
	root := ""
	for _, m := range c.Mounts {
		if m.Type != mounttypes.TypeBind {
			continue
		}

		mode := strings.TrimPrefix(string(m.Propagation), "r")
		var needs []string
		switch mode {
		case "shared":
			needs = []string{"shared:"}
		case "slave":
			needs = []string{"shared:", "master:"}
		default:
			continue
		}

		resolved, err := filepath.EvalSymlinks(m.Source)
		if err != nil {
			return "", ledger.Errorf(errdefs.ErrInvalidArgument, "%s", err)
		}

		info, err := mount.Lookup(resolved)
		if err != nil {
			return "", fmt.Errorf("find the mount of %s: %w", m.Source, err)
		}

		matches := func(o string) bool {
			return slices.ContainsFunc(needs, func(n string) bool { return strings.HasPrefix(o, n) })
		}
		if !slices.ContainsFunc(strings.Fields(info.Optional), matches) {
			what := map[string]string{"shared": "a shared", "slave": "a shared or slave"}[mode]
			return "", ledger.Errorf(errdefs.ErrInvalidArgument,
				"path %s is mounted on %s but it is not %s mount", m.Source, info.Mountpoint, what)
		}

		if mode == "shared" {
			root = "shared"
		} else if root == "" {
			root = "rslave"
		}
	}

	return root, nil
}
