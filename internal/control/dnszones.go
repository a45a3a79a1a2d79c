package control

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/edge/routes"
)

// maxDNSZones bounds the leader's work: each zone checks all services every second.
const maxDNSZones = 100

// DNSPublisher is the leader's access to DNS zones.
type DNSPublisher interface {
	// CheckZone tries a zone's settings without changing the zone.
	CheckZone(ctx context.Context, spec cluster.DNSZoneSpec) error
	DescribeNames(snap *store.Snapshot) []cluster.DNSName
	// Reclaim takes a name of a zone back from a standby.
	Reclaim(ctx context.Context, zone, name string) error
}

// DNS describes the zones and names. Only the leader knows the leases.
func (c *Control) DNS(ctx context.Context) (*cluster.DNSStatus, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	out := &cluster.DNSStatus{Zones: []cluster.DNSZoneSpec{}, Names: m.DNS.DescribeNames(snap)}
	for zone := range store.List[*cluster.DNSZone](snap) {
		out.Zones = append(out.Zones, zone.Spec)
	}

	return out, nil
}

// PutDNSZone adds a zone or replaces its settings, if they work.
func (c *Control) PutDNSZone(ctx context.Context, spec cluster.DNSZoneSpec) error {
	m, snap, err := c.ReadSnapshot(ctx) // the check must see a secret that was just created
	if err != nil {
		return err
	}
	if err := spec.Normalize(); err != nil {
		return err
	}
	if err := checkZoneSecret(snap, spec); err != nil {
		return err
	}
	if err := m.DNS.CheckZone(ctx, spec); err != nil {
		return invalidArgument("cannot use zone %s: %s", spec.Name, err)
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		if err := checkZoneSecret(tx.Snapshot, spec); err != nil {
			return err
		}

		zone := cluster.DNSZone{ID: spec.Name}
		if old, ok := store.Get[*cluster.DNSZone](tx.Snapshot, spec.Name); ok {
			zone = *old
		} else if err := checkRoom[*cluster.DNSZone](tx, "DNS zones", maxDNSZones); err != nil {
			return err
		}

		zone.Spec = spec
		tx.Write(store.PutSpec(&zone))
		return nil
	})
}

func checkZoneSecret(snap *store.Snapshot, spec cluster.DNSZoneSpec) error {
	if spec.Provider == cluster.ProviderCloudflare {
		return checkEdgeSecret(snap, spec.Secret)
	}
	if s, ok := snap.SecretByName(spec.Secret); ok && s.VersionOf != "" {
		return invalidArgument("secret %s is an old version, which will be deleted: use %s", spec.Secret, s.VersionOf)
	}
	return nil
}

// RemoveDNSZone removes a zone in which the swarm has no records. With force, it leaves them behind.
func (c *Control) RemoveDNSZone(ctx context.Context, name string, force bool) error {
	name, err := cluster.ParseZoneName(name)
	if err != nil {
		return err
	}

	return c.Write(ctx, func(tx *store.Tx) error {
		zone, ok := store.Get[*cluster.DNSZone](tx.Snapshot, name)
		if !ok {
			return errdefs.ErrNotFound.WithMessage("zone " + name + " not found: see 'shoal dns zones'")
		}
		if len(zone.Published) > 0 && !force {
			return errdefs.ErrConflict.WithMessage(fmt.Sprintf("zone %s has this swarm's records of %s: "+
				`run 'shoal service update --dns-name ""' and wait until 'shoal dns ls' drops them, `+
				"or leave them behind with --force", name, strings.Join(zone.Published, ", ")))
		}

		tx.Write(store.Delete(zone))
		return nil
	})
}

// ReclaimDNSName makes this swarm serve a name that a standby has taken over.
func (c *Control) ReclaimDNSName(ctx context.Context, name string) error {
	name, zone, err := c.CheckReclaim(ctx, name)
	if err != nil {
		return err
	}

	m, err := c.ActiveManager()
	if err != nil {
		return err
	}
	if err := m.DNS.Reclaim(ctx, zone, name); err != nil {
		return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf("cannot reclaim %s: %s", name, err))
	}
	return nil
}

// CheckReclaim returns the canonical form of a name and its zone, if [Control.ReclaimDNSName] may be tried.
func (c *Control) CheckReclaim(ctx context.Context, text string) (name, zone string, err error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return "", "", err
	}

	name, _ = httproute.ParseHostPattern(text) // no service has an invalid name
	switch z := snap.DNSZoneOf(name); {
	case z == nil || len(snap.ServicesByDNSName()[name]) == 0:
		return "", "", errdefs.ErrNotFound.WithMessage(fmt.Sprintf("DNS name %q not found: see 'shoal dns ls'", text))
	case z.Spec.Standby:
		return "", "", errdefs.ErrFailedPrecondition.WithMessage(
			"this cluster is the standby for " + name + ": run the command on the primary cluster")
	default:
		return name, z.ID, nil
	}
}

// dnsWarnings explains why names of s will not lead to it.
func dnsWarnings(snap *store.Snapshot, s *cluster.Service) (warnings []string) {
	hasZone := func(name string) bool { return snap.DNSZoneOf(name) != nil }
	for _, name := range slices.DeleteFunc(s.DNSNames(), hasZone) {
		warnings = append(warnings, name+" is not published until you add its zone with 'shoal dns add'")
	}

	if len(s.DNSNames()) > 0 && !s.WantsEdge() && len(endpointSpec(s.Spec).Ports) == 0 {
		warnings = append(warnings, "a DNS name leads only to the swarm: add --http or --publish to reach the service")
	}

	return warnings
}

// hiddenHostWarnings names the hosts that a change takes from a wildcard record of the user's. The leader itself
// publishes those of the swarm's wildcards. old is nil for a new service.
func hiddenHostWarnings(view visible.View, snap *store.Snapshot, s, old *cluster.Service) (warnings []string) {
	old = cmp.Or(old, &cluster.Service{})
	isConcerned := s.WantsEdge() || len(s.DNSNames()) > 0
	if !isConcerned || snap.Count(cluster.KindDNSZone) == 0 || maps.Equal(s.Spec.Labels, old.Spec.Labels) {
		return nil
	}

	isNewName := func(name string) bool {
		return slices.Contains(s.DNSNames(), name) && !slices.Contains(old.DNSNames(), name)
	}
	oldLabels := strings.Join(slices.Collect(maps.Values(old.Spec.Labels)), " ")

	for _, h := range routes.ListHiddenHosts(snap) {
		isNewHost := h.Service == s.Spec.Name && !strings.Contains(oldLabels, h.Host)
		isNew := isNewHost || slices.ContainsFunc(h.Causes, isNewName)
		if isNew && h.Wildcard == "" && view.ServiceName(snap, h.Service) != visible.Hidden {
			warnings = append(warnings, fmt.Sprintf("a name in shoal.dns hides %s from the wildcard records above it: "+
				"unless it has a record of its own, add it to shoal.dns too", h.Host))
		}
	}

	slices.Sort(warnings)
	return slices.Compact(warnings)
}
