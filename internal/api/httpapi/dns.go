package httpapi

import (
	"context"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// DNS manages the zones in which the swarm publishes names. Errors are as for [Control].
type DNS interface {
	DNS(ctx context.Context) (*cluster.DNSStatus, error)
	// PutDNSZone adds a zone or replaces its settings.
	PutDNSZone(ctx context.Context, spec cluster.DNSZoneSpec) error
	// RemoveDNSZone returns Conflict while the zone has records of the swarm, unless force is set.
	RemoveDNSZone(ctx context.Context, name string, force bool) error
	// ReclaimDNSName takes a name back from a standby cluster.
	ReclaimDNSName(ctx context.Context, name string) error
}

func (a *api) dnsRoutes() []route {
	with := requireBackend(a.DNS != nil, "DNS zones")
	return []route{
		get(shoalapi.PathDNS, with(serveResult(a.DNS, DNS.DNS))).onLeader().
			describe("getDNS", "Returns the DNS zones and names").
			returns(cluster.DNSStatus{}),
		post(shoalapi.PathDNSZones, with(serveChange(a.DNS, DNS.PutDNSZone))).onLeader().previewable().
			describe("setDNSZone", "Adds a DNS zone, or replaces its settings").
			takes(cluster.DNSZoneSpec{}),
		del(shoalapi.PathDNSZone, with(a.removeDNSZone)).onLeader().previewable().
			describe("removeDNSZone", "Removes a DNS zone").
			query(boolParam("force", "Removes the zone even if it has records of the swarm")),
		post(shoalapi.PathDNSReclaim, with(serveActionFor(a.DNS, DNS.ReclaimDNSName))).onLeader().previewable().
			describe("reclaimDNSName", "Takes a DNS name back from a standby cluster"),
	}
}

func (a *api) removeDNSZone(c *call) error {
	return a.DNS.RemoveDNSZone(c.Context(), c.pathParam, c.queryBool("force"))
}
