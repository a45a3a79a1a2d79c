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

// This file implements legacy links on the default bridge network. That network has no embedded DNS, so linked
// containers are listed in /etc/hosts. Other networks resolve links through DNS; see engine.EndpointRequest. Links
// are stored by container ID so that they survive a rename.

// hasLegacyLinks reports whether h has links that are implemented as /etc/hosts entries.
func hasLegacyLinks(h *container.HostConfig) bool {
	return len(h.Links) > 0 && NetworkName(h.NetworkMode) == network.NetworkBridge
}

// resolveLinks rewrites h.Links to use container IDs. The targets must exist and, as in Docker, must not use the host
// network.
func (l *Ledger) resolveLinks(h *container.HostConfig) error {
	if !hasLegacyLinks(h) {
		return nil
	}

	links := make([]string, 0, len(h.Links))
	for _, s := range h.Links {
		target, alias := parseLink(s)
		if target == "" || alias == "" || strings.Contains(alias, ":") {
			return Errorf(errdefs.ErrInvalidArgument, "bad format for links: %s", s)
		}

		c, err := l.Find(target)
		seen := map[string]bool{}
		for err == nil && c.HostConfig.NetworkMode.IsContainer() {
			if seen[c.ID] {
				return Errorf(errdefs.ErrInvalidArgument,
					"cannot link to %s: its --network container: setting leads back to itself", c.Name)
			}

			seen[c.ID] = true
			target = c.HostConfig.NetworkMode.ConnectedContainer()
			c, err = l.Find(target)
		}
		if err != nil { // not NotFound, which would make clients pull the image
			return Errorf(errdefs.ErrInvalidArgument, "could not get container for %s: %s", target, err)
		}
		if c.HostConfig.NetworkMode.IsHost() {
			return Errorf(errdefs.ErrInvalidArgument,
				"conflicting options: host type networking can't be used with links. "+
					"This would result in undefined behavior")
		}

		links = append(links, c.ID+":"+alias)
	}

	h.Links = links
	return nil
}

// Unlink implements [engine.Lifecycle.Unlink]. It calls save, with the container's lock held, to persist the change and
// apply it to the container.
func (l *Ledger) Unlink(ctx context.Context, name string, save func(*Container) error) error {
	notFound := Errorf(errdefs.ErrNotFound, "No such container: %s", name)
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
		return notFound
	}
	if err != nil {
		return err
	}
	defer unlock()

	h := *c.HostConfig
	h.Links = slices.DeleteFunc(slices.Clone(h.Links), func(s string) bool {
		_, alias := parseLink(s)
		return alias == path[i+1:]
	})
	if !hasLegacyLinks(c.HostConfig) || len(h.Links) == len(c.HostConfig.Links) {
		return notFound
	}

	updated := *c
	updated.HostConfig = &h
	if err := save(&updated); err != nil {
		return err
	}

	l.Put(&updated)
	return nil
}

// linkTargets returns the existing containers that c links to, keyed by alias.
func (l *Ledger) linkTargets(c *Container) map[string]*Container {
	if !hasLegacyLinks(c.HostConfig) {
		return nil
	}

	all := map[string]*Container{}
	for _, s := range c.HostConfig.Links {
		target, alias := parseLink(s)
		if other, err := l.Find(target); err == nil {
			all[alias] = other
		}
	}

	return all
}

// linkNamesLocked returns the sorted names that links give to containers, such as /web/db, by container ID.
func (l *Ledger) linkNamesLocked() map[string][]string {
	names := map[string][]string{}
	for _, e := range l.byID {
		if !hasLegacyLinks(e.record.HostConfig) {
			continue
		}

		for _, s := range e.record.HostConfig.Links {
			target, alias := parseLink(s)
			names[target] = append(names[target], "/"+e.record.Name+"/"+alias)
			slices.Sort(names[target])
		}
	}

	return names
}

// FindOrLinked is [Ledger.Find] that also takes the name of a link, such as web/db. It is for reading: a `rm web/db`
// that lacks its --link must not remove db.
func (l *Ledger) FindOrLinked(name string) (*Container, error) {
	if from, alias, ok := strings.Cut(strings.TrimPrefix(name, "/"), "/"); ok {
		if c, err := l.Find(from); err == nil {
			if target := l.linkTargets(c)[alias]; target != nil {
				return target, nil
			}
		}
	}

	return l.Find(name)
}

// checkLinks returns an error unless all of c's link targets are running on the default bridge network.
func (l *Ledger) checkLinks(c *Container) error {
	for alias, target := range l.linkTargets(c) {
		if !target.Running() {
			return Errorf(errdefs.ErrConflict,
				"Cannot link to a non running container: /%s AS /%s/%s", target.Name, c.Name, alias)
		}
		if target.State.Sandbox.EndpointOn(network.NetworkBridge) == nil {
			return Errorf(errdefs.ErrConflict,
				"Cannot link to /%s, as it does not belong to the default network", target.Name)
		}
	}

	return nil
}

// LinkedHosts returns the /etc/hosts entries for the running containers that c links to.
func (l *Ledger) LinkedHosts(c *Container) map[netip.Addr][]string {
	hosts := map[netip.Addr][]string{}
	for alias, target := range l.linkTargets(c) {
		p := target.State.Sandbox.EndpointOn(network.NetworkBridge)
		if !target.Running() || p == nil {
			continue
		}

		for _, name := range []string{alias, target.Config.Hostname, target.Name} {
			if !slices.Contains(hosts[p.Addr], name) {
				hosts[p.Addr] = append(hosts[p.Addr], name)
			}
		}
	}

	return hosts
}

// LinkedTo returns the running containers that link to container id.
func (l *Ledger) LinkedTo(id string) []*Container {
	return slices.DeleteFunc(l.All(), func(c *Container) bool {
		return !c.Running() || !hasLegacyLinks(c.HostConfig) ||
			!slices.ContainsFunc(c.HostConfig.Links, func(s string) bool {
				target, _ := parseLink(s)
				return target == id
			})
	})
}

// Inspect returns the `inspect` response for c, with links in Docker's format. The engine adds sizes and file paths.
func (l *Ledger) Inspect(c *Container) *container.InspectResponse {
	r := inspectResponse(c)
	if linked := l.linkTargets(c); linked != nil {
		h := *c.HostConfig
		h.Links = make([]string, 0, len(linked))
		for alias, target := range linked {
			h.Links = append(h.Links, fmt.Sprintf("/%s:/%s/%s", target.Name, c.Name, alias))
		}

		slices.Sort(h.Links)
		r.HostConfig = &h
	}

	return r
}
