package ledger

import (
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
)

// ResolveDonors returns a copy of h that refers to its donors (see [Donors]) by ID, so that renaming them is harmless.
// As in Docker, they must already exist, except for the network donor, which need only exist at start.
func (l *Ledger) ResolveDonors(h *container.HostConfig) (*container.HostConfig, error) {
	resolved := *h
	if resolved.PidMode.IsContainer() {
		c, err := l.Find(resolved.PidMode.Container())
		if err != nil { // not NotFound, which would make clients pull the image
			return nil, Errorf(errdefs.ErrInvalidArgument, "%s", err)
		}

		resolved.PidMode = container.PidMode("container:" + c.ID)
	}

	if resolved.IpcMode.IsContainer() {
		c, err := l.Find(resolved.IpcMode.Container())
		if err != nil {
			return nil, Errorf(errdefs.ErrInvalidArgument, "%s", err)
		}

		resolved.IpcMode = container.IpcMode("container:" + c.ID)
	}

	if resolved.NetworkMode.IsContainer() {
		if c, err := l.Find(resolved.NetworkMode.ConnectedContainer()); err == nil {
			resolved.NetworkMode = container.NetworkMode("container:" + c.ID)
		}
	}

	if err := l.resolveLinks(&resolved); err != nil {
		return nil, err
	}

	return &resolved, nil
}

// Donors returns the IDs of the containers that must be running before c starts, because c joins their namespaces or
// links to them.
func Donors(c *Container) []string {
	var list []string
	if m := c.HostConfig.PidMode; m.IsContainer() {
		list = append(list, m.Container())
	}

	if m := c.HostConfig.IpcMode; m.IsContainer() {
		list = append(list, m.Container())
	}

	if m := c.HostConfig.NetworkMode; m.IsContainer() {
		list = append(list, m.ConnectedContainer())
	}

	if hasLegacyLinks(c.HostConfig) {
		for _, s := range c.HostConfig.Links {
			to, _ := parseLink(s)
			list = append(list, to)
		}
	}

	return list
}

// CheckDonors returns an error if c cannot currently join its donors' namespaces or set up its links.
func (l *Ledger) CheckDonors(c *Container) error {
	for _, ns := range []struct {
		joins bool
		donor func(*Container) (*Container, error)
	}{
		{c.HostConfig.NetworkMode.IsContainer(), l.NetworkDonor},
		{c.HostConfig.IpcMode.IsContainer(), l.IPCDonor},
		{c.HostConfig.PidMode.IsContainer(), l.PIDDonor},
	} {
		if ns.joins {
			if _, err := ns.donor(c); err != nil {
				return err
			}
		}
	}

	return l.checkLinks(c)
}

// NetworkDonor returns the running container whose network namespace c joins.
func (l *Ledger) NetworkDonor(c *Container) (*Container, error) {
	name := c.HostConfig.NetworkMode.ConnectedContainer()
	d, err := l.Find(name)
	switch {
	case err != nil: // not NotFound, which would suggest that c itself is missing
		return nil, Errorf(errdefs.ErrInternal, "joining network namespace of container: %s", err)
	case d.ID == c.ID:
		return nil, Errorf(errdefs.ErrInternal, "cannot join own network namespace")
	case d.State.Status == container.StateRestarting:
		return nil, Errorf(errdefs.ErrConflict,
			"cannot join network namespace of container: "+
				"Container %s is restarting, wait until the container is running",
			name)
	case !d.Running():
		return nil, Errorf(errdefs.ErrConflict,
			"cannot join network namespace of a non running container: container %s is %s", d.Name, d.State.Status)
	}

	return d, nil
}

// PIDDonor returns the running container whose PID namespace c joins.
func (l *Ledger) PIDDonor(c *Container) (*Container, error) {
	return l.findDonor(c.HostConfig.PidMode.Container(), "failed to join PID namespace")
}

// IPCDonor returns the running container whose IPC namespace and shared memory c joins. They must be shareable.
func (l *Ledger) IPCDonor(c *Container) (*Container, error) {
	const errPrefix = "failed to join IPC namespace"
	name := c.HostConfig.IpcMode.Container()
	d, err := l.findDonor(name, errPrefix)
	if err != nil {
		return nil, err
	}
	if m := d.HostConfig.IpcMode; !m.IsShareable() && !m.IsHost() && !m.IsContainer() {
		return nil, Errorf(errdefs.ErrInvalidArgument,
			"%s: container %s: non-shareable IPC (hint: use IpcMode:shareable for the donor container)",
			errPrefix, name)
	}

	return d, nil
}

func (l *Ledger) findDonor(name, errPrefix string) (*Container, error) {
	d, err := l.Find(name)
	if err != nil {
		return nil, Errorf(errdefs.ErrInvalidArgument, "%s: %s", errPrefix, err)
	}
	if err := CheckRunning(d); err != nil {
		return nil, Errorf(errdefs.ErrConflict, "%s: %s", errPrefix, err)
	}
	return d, nil
}
