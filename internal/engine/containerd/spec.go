package containerd

import (
	"context"
	"path"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/moby/api/types/system"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/containerd/ocispec"
	"shoal.dev/shoal/internal/engine/ledger"
)

// unitPrefix begins the name of a container's systemd unit.
const unitPrefix = "shoal"

// buildSpec returns the OCI spec for the next run of c, whose network, volumes and files must be ready.
func (e *Engine) buildSpec(
	ctx context.Context,
	c *ledger.Container,
	opts ocispec.Options,
	rootfs []mount.Mount,
) (*specs.Spec, error) {
	if err := e.checkRestrictedBinds(c); err != nil {
		return nil, err
	}

	shm, err := e.shmSource(c)
	if err != nil {
		return nil, err
	}

	b := ocispec.Builder{
		Host:        e.host,
		Donors:      e.ledger,
		InitPath:    e.cfg.InitPath,
		Init:        e.cfg.Init,
		CDISpecDirs: e.cfg.CDISpecDirs,
	}

	return b.Build(ctx, c, opts, ocispec.Paths{
		Cgroup: e.cgroupPath(c),
		Layers: layerDirs(rootfs),
		Etc:    e.etcDir(c),
		Shm:    shm,
		Volume: func(i int) string { return e.volumeSource(c, i) },
		File:   func(i int) string { return e.secretPath(c.ID, i) },
		Bind:   e.resolveBindSource,
	})
}

func (e *Engine) cgroupPath(c *ledger.Container) string {
	parent := e.cfg.CgroupParent
	if c.HostConfig.CgroupParent != "" {
		parent = c.HostConfig.CgroupParent
	}

	if e.cfg.SystemdCgroup {
		return parent + ":" + unitPrefix + ":" + c.ID
	}
	return path.Join("/", parent, c.ID)
}

// layerDirs returns the layer directories of a root filesystem, topmost first.
func layerDirs(rootfs []mount.Mount) []string {
	var dirs []string
	for _, m := range rootfs {
		if m.Type == "bind" {
			dirs = append(dirs, m.Source)
		}

		for _, o := range m.Options {
			if d, ok := strings.CutPrefix(o, "upperdir="); ok {
				dirs = append([]string{d}, dirs...)
			} else if d, ok := strings.CutPrefix(o, "lowerdir="); ok {
				dirs = append(dirs, strings.Split(d, ":")...)
			}
		}
	}

	return dirs
}

// imageLayerDirs is layerDirs without the writable layer, unless that is the only one.
func imageLayerDirs(rootfs []mount.Mount) []string {
	dirs := layerDirs(rootfs)
	if len(dirs) > 1 {
		return dirs[1:]
	}
	return dirs
}

// DescribeHost adds the image store, the supported limits and the devices in info.CDISpecDirs to info. namespace is
// that of [Config].
func DescribeHost(info *system.Info, namespace string) {
	info.DriverStatus = [][2]string{{"driver-type", "io.containerd.snapshotter.v1"}}
	// containerd runs in this process, so it has no address.
	info.Containerd = &system.ContainerdInfo{Namespaces: system.ContainerdNamespaces{Containers: namespace}}
	info.DiscoveredDevices = ocispec.ListCDIDevices(info.CDISpecDirs)
	ocispec.DescribeLimits(info)
}
