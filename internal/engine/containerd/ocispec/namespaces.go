package ocispec

import (
	"fmt"

	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/ledger"
)

// buildNamespaces returns the namespaces that the container creates or joins. It inherits the others from the host.
func (b *Builder) buildNamespaces(c *ledger.Container) ([]specs.LinuxNamespace, error) {
	h := c.HostConfig
	list := []specs.LinuxNamespace{{Type: specs.MountNamespace}}
	add := func(kind specs.LinuxNamespaceType, path string) {
		list = append(list, specs.LinuxNamespace{Type: kind, Path: path})
	}
	nsPath := func(donor *ledger.Container, kind string) string {
		return fmt.Sprintf("/proc/%d/ns/%s", donor.State.Pid, kind)
	}

	if !h.UTSMode.IsHost() {
		add(specs.UTSNamespace, "")
	}

	switch {
	case h.IpcMode.IsHost():
	case h.IpcMode.IsContainer():
		donor, err := b.Donors.IPCDonor(c)
		if err != nil {
			return nil, err
		}

		add(specs.IPCNamespace, nsPath(donor, "ipc"))
	default:
		add(specs.IPCNamespace, "")
	}

	switch {
	case h.PidMode.IsHost():
	case h.PidMode.IsContainer():
		donor, err := b.Donors.PIDDonor(c)
		if err != nil {
			return nil, err
		}

		add(specs.PIDNamespace, nsPath(donor, "pid"))
	default:
		add(specs.PIDNamespace, "")
	}

	switch {
	case h.NetworkMode.IsHost():
	case h.NetworkMode.IsContainer():
		donor, err := b.Donors.NetworkDonor(c)
		if err != nil {
			return nil, err
		}

		add(specs.NetworkNamespace, nsPath(donor, "net"))
	default:
		add(specs.NetworkNamespace, c.State.Sandbox.NetNS)
	}

	if h.CgroupnsMode.IsPrivate() {
		add(specs.CgroupNamespace, "")
	}

	return list, nil
}
