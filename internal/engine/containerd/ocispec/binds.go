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

// bindOptions are the options of a mount of a folder of the host. A read-only one is so with all that is mounted in
// it, where the kernel and the runtime can do that, as in Docker.
func (b *Builder) bindOptions(c *ledger.Container, m container.MountPoint) ([]string, error) {
	var o mounttypes.BindOptions
	for _, requested := range c.HostConfig.Mounts {
		if requested.BindOptions != nil && filepath.Clean(requested.Target) == m.Destination {
			o = *requested.BindOptions
		}
	}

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

// recursiveReadOnly says why a mount cannot be made read-only with what is mounted in it; nil if it can.
func probeRecursiveReadOnly(runtimePath string) error {
	// Linux has it since 5.12. An impossible descriptor tells without doing anything.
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

// rootPropagation is how the container's root must be joined to the host's mounts so that its binds can be; "" for the
// runtime's own way. It refuses a bind of what the host itself does not share.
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
			return "", fmt.Errorf("look for the mount of %s: %w", m.Source, err)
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
