package site

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
)

const (
	lookupTimeout = 5 * time.Second
	// maxNames bounds a zone's record, and the time of a round.
	maxNames = 1000
)

// treatmentsFor returns what this site wants for each of its names in a zone. Beyond maxNames, it omits new ones.
func treatmentsFor(snap *store.Snapshot, zone string, now time.Time) map[string]treatment {
	treatments := map[string]treatment{}
	if z, ok := store.Get[*cluster.DNSZone](snap, zone); ok {
		for _, name := range z.Published {
			treatments[name] = withdraw
		}
	}

	byName := snap.ServicesByDNSName()
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		_, isPublished := treatments[name]
		switch z := snap.DNSZoneOf(name); {
		case z == nil || z.ID != zone:
		case !isPublished && len(treatments) >= maxNames:
		default:
			treatments[name] = idle
			for _, s := range byName[name] {
				treatments[name] = max(treatments[name], treatService(snap, s, now))
			}
		}
	}

	return treatments
}

// treatService returns what one service means for its names.
func treatService(snap *store.Snapshot, svc *cluster.Service, now time.Time) treatment {
	if runsTask(snap, svc) {
		return serve
	}

	switch intent.Of(snap, svc, now).Effects().Standby {
	case intent.StandbySeesService:
		return serve
	case intent.StandbyStaysOut:
		return pause
	}
	return idle
}

func runsTask(snap *store.Snapshot, svc *cluster.Service) bool {
	for t := range snap.TasksByService(svc.ID) {
		n, ok := store.Get[*cluster.Node](snap, t.NodeID)
		if ok && n.Status.State != swarm.NodeStateDown && t.Status.State == swarm.TaskStateRunning && t.WantsToRun() {
			return true
		}
	}
	return false
}

// listNamesWithData returns the set of names that have a service which, or whose stack, can write to a volume.
func listNamesWithData(snap *store.Snapshot) map[string]bool {
	writes := func(s *cluster.Service) bool { return cluster.HasWritableData(&s.Spec.TaskTemplate) }

	names := map[string]bool{}
	for name, services := range snap.ServicesByDNSName() {
		names[name] = slices.ContainsFunc(services, func(s *cluster.Service) bool {
			stack := s.Spec.Labels[cluster.LabelStack]
			return writes(s) || (stack != "" && slices.ContainsFunc(snap.StackServices(stack), writes))
		})
	}
	return names
}

// siteAddrs returns the addresses to publish, sorted: at least one, or an error.
func siteAddrs(ctx context.Context, snap *store.Snapshot, spec cluster.DNSZoneSpec) (addrs []netip.Addr, err error) {
	if len(spec.Addresses) > 0 {
		addrs, err = resolveAll(ctx, spec.Addresses)
	} else {
		addrs, err = publicAddrs(snap)
	}

	addrs = union(addrs)
	return addrs[:min(len(addrs), cluster.MaxSiteAddresses)], err
}

func resolveAll(ctx context.Context, hosts []string) (addrs []netip.Addr, err error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()

	for _, host := range hosts {
		found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host) // sends no query for an address
		if err != nil {
			return nil, fmt.Errorf("cannot resolve --address: %w", err)
		}

		for _, addr := range found {
			if !addr.IsGlobalUnicast() { // Debian gives a host's own name 127.0.1.1
				return nil, fmt.Errorf("--address %s resolves to %s on the leader, which no client can reach: "+
					"give an IP address, or correct /etc/hosts", host, addr.Unmap())
			}

			addrs = append(addrs, addr.Unmap())
		}
	}

	return addrs, nil
}

// publicAddrs returns the floating addresses, or else those of the nodes with the edge, or else the managers'.
func publicAddrs(snap *store.Snapshot) ([]netip.Addr, error) {
	var entry cluster.EdgeSpec // selects the managers
	if e := snap.Edge(); e != nil {
		entry = e.Spec
	}

	floating := slices.DeleteFunc(snap.Swarm().FloatingAddresses(), cluster.IsPrivate)
	if len(floating) > 0 && len(entry.Constraints) == 0 {
		return floating, nil
	}

	var advertised []string
	for n := range store.List[*cluster.Node](snap) {
		if entry.Selects(n) && n.Status.State != swarm.NodeStateDown && !n.IsBehindNAT() {
			advertised = append(advertised, n.Status.Addr)
		}
	}

	if len(advertised) == 0 {
		return nil, errors.New("every node with the edge is down or behind NAT: " +
			"give the addresses that clients use with --address")
	}

	addrs := slices.DeleteFunc(parseAddrs(advertised), cluster.IsPrivate)
	if len(addrs) == 0 {
		return nil, fmt.Errorf("the nodes' addresses %v are not public: "+
			"give those that clients use with --address, even if they are the same", advertised)
	}

	return addrs, nil
}
