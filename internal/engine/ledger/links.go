package ledger

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
)

// Links on the network bridge, where nobody else resolves names: the linked container stands in /etc/hosts. On other
// networks a link is an answer of the name server, see engine.EndpointRequest. A container's settings name the linked
// one by its ID, so that a rename does not part them.

// linksHosts says whether the links of these settings are entries of /etc/hosts.
func linksHosts(h *container.HostConfig) bool {
	return len(h.Links) > 0 && NetworkName(h.NetworkMode) == network.NetworkBridge
}

// withLinked names linked containers by their IDs. They must be there and, as in Docker, have a network of their own.
func (l *Ledger) withLinked(h *container.HostConfig) error {
	if !linksHosts(h) {
		return nil
	}

	links := make([]string, 0, len(h.Links))
	for _, s := range h.Links {
		to, alias := link(s)
		if to == "" || alias == "" || strings.Contains(alias, ":") {
			return Errorf(errdefs.ErrInvalidArgument, "bad format for links: %s", s)
		}

		c, err := l.Find(to)
		for err == nil && c.HostConfig.NetworkMode.IsContainer() {
			to = c.HostConfig.NetworkMode.ConnectedContainer()
			c, err = l.Find(to)
		}
		if err != nil { // not NotFound: clients would look for the image
			return Errorf(errdefs.ErrInvalidArgument, "could not get container for %s: %s", to, err)
		}
		if c.HostConfig.NetworkMode.IsHost() {
			return Errorf(errdefs.ErrInvalidArgument, "conflicting options: host type networking can't be used with links. This would result in undefined behavior")
		}

		links = append(links, c.ID+":"+alias)
	}

	h.Links = links
	return nil
}

// Unlink is engine.Life's of an engine. save, which makes the change durable and known to the container, is called with its lock held.
func (l *Ledger) Unlink(ctx context.Context, name string, save func(*Container) error) error {
	gone := Errorf(errdefs.ErrNotFound, "No such container: %s", name)
	path := strings.TrimPrefix(name, "/")
	i := strings.LastIndexByte(path, '/')
	if i < 0 {
		if _, err := l.Find(name); err != nil {
			return err
		}

		return Errorf(errdefs.ErrInternal, "Conflict, cannot remove the default link name of the container")
	}

	c, unlock, err := l.Lock(ctx, path[:i])
	if errdefs.IsNotFound(err) {
		return gone
	}
	if err != nil {
		return err
	}
	defer unlock()

	h := *c.HostConfig
	h.Links = slices.DeleteFunc(slices.Clone(h.Links), func(s string) bool {
		_, alias := link(s)
		return alias == path[i+1:]
	})
	if !linksHosts(c.HostConfig) || len(h.Links) == len(c.HostConfig.Links) {
		return gone
	}

	n := *c
	n.HostConfig = &h
	if err := save(&n); err != nil {
		return err
	}

	l.Put(&n)
	return nil
}

// linked are the containers that c has links to, as far as they are there, by the names that it has for them.
func (l *Ledger) linked(c *Container) map[string]*Container {
	if !linksHosts(c.HostConfig) {
		return nil
	}

	all := map[string]*Container{}
	for _, s := range c.HostConfig.Links {
		to, alias := link(s)
		if other, err := l.Find(to); err == nil {
			all[alias] = other
		}
	}

	return all
}

// canLink says why c cannot have its links now.
func (l *Ledger) canLink(c *Container) error {
	for alias, to := range l.linked(c) {
		if !to.Running() {
			return Errorf(errdefs.ErrConflict, "Cannot link to a non running container: /%s AS /%s/%s", to.Name, c.Name, alias)
		}
		if to.State.Sandbox.On(network.NetworkBridge) == nil {
			return Errorf(errdefs.ErrConflict, "Cannot link to /%s, as it does not belong to the default network", to.Name)
		}
	}

	return nil
}

// LinkedHosts are the names that c's links give addresses, those of containers that run.
func (l *Ledger) LinkedHosts(c *Container) map[netip.Addr][]string {
	hosts := map[netip.Addr][]string{}
	for alias, to := range l.linked(c) {
		p := to.State.Sandbox.On(network.NetworkBridge)
		if !to.Running() || p == nil {
			continue
		}

		for _, name := range []string{alias, to.Config.Hostname, to.Name} {
			if !slices.Contains(hosts[p.Addr], name) {
				hosts[p.Addr] = append(hosts[p.Addr], name)
			}
		}
	}

	return hosts
}

// LinkedTo are the running containers that have a link to the container id.
func (l *Ledger) LinkedTo(id string) []*Container {
	return slices.DeleteFunc(l.All(), func(c *Container) bool {
		return !c.Running() || !linksHosts(c.HostConfig) ||
			!slices.ContainsFunc(c.HostConfig.Links, func(s string) bool { to, _ := link(s); return to == id })
	})
}

// Inspect is the container as `inspect` shows it, see the function Inspect, with its links as Docker writes them.
func (l *Ledger) Inspect(c *Container) *container.InspectResponse {
	r := Inspect(c)
	if linked := l.linked(c); linked != nil {
		h := *c.HostConfig
		h.Links = make([]string, 0, len(linked))
		for alias, to := range linked {
			h.Links = append(h.Links, fmt.Sprintf("/%s:/%s/%s", to.Name, c.Name, alias))
		}

		slices.Sort(h.Links)
		r.HostConfig = &h
	}

	return r
}
