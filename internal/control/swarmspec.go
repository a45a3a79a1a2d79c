package control

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/link/pki"
)

// Default swarm settings. All but the heartbeat period match Swarm's. A node is down after three missed heartbeats.
const (
	defaultTaskHistory         = 5
	defaultSnapshotInterval    = 10000
	defaultSlowFollowerEntries = 500
	defaultHeartbeatPeriod     = 2 * time.Second
	// minHeartbeatPeriod is the shortest period that a manager with thousands of nodes can handle.
	minHeartbeatPeriod = 100 * time.Millisecond
	// maxHeartbeatPeriod keeps the timeouts that derive from it within a time.Duration.
	maxHeartbeatPeriod = 10 * 365 * 24 * time.Hour

	// The ticks are for display only; package consensus has its own timeouts.
	electionTick  = 10
	heartbeatTick = 1

	// maxSubnetSize is the longest subnet prefix that Docker accepts. It leaves 8 addresses.
	maxSubnetSize = 29
	// maxPools limits the default address pools, which are compared pairwise.
	maxPools = 1024
)

// defaultPool returns Swarm's default address pool.
func defaultPool() netip.Prefix { return netip.MustParsePrefix("10.0.0.0/8") }

// ingressBits is the prefix length of the routing mesh's subnet in a large pool: it has room for 65,000 tasks.
const ingressBits = 16

// SetSwarmDefaults fills in unset swarm settings.
func SetSwarmDefaults(s *swarm.Spec) {
	s.Name = "default"
	if s.Labels == nil {
		s.Labels = map[string]string{}
	}

	history := &s.Orchestration.TaskHistoryRetentionLimit
	*history = cmp.Or(*history, new(int64(defaultTaskHistory)))

	r := &s.Raft
	r.SnapshotInterval = cmp.Or(r.SnapshotInterval, defaultSnapshotInterval)
	r.KeepOldSnapshots = cmp.Or(r.KeepOldSnapshots, new(uint64))
	r.LogEntriesForSlowFollowers = cmp.Or(r.LogEntriesForSlowFollowers, defaultSlowFollowerEntries)
	r.ElectionTick = electionTick
	r.HeartbeatTick = heartbeatTick

	s.Dispatcher.HeartbeatPeriod = cmp.Or(s.Dispatcher.HeartbeatPeriod, defaultHeartbeatPeriod)
	s.CAConfig.NodeCertExpiry = cmp.Or(s.CAConfig.NodeCertExpiry, pki.DefaultValidity)
}

func checkAvailability(a swarm.NodeAvailability) error {
	switch a {
	case swarm.NodeAvailabilityActive, swarm.NodeAvailabilityPause, swarm.NodeAvailabilityDrain:
		return nil
	}
	return invalidArgument("invalid Availability: %q", string(a))
}

// NodeAvailability normalizes and validates a requested availability. The default is active.
func NodeAvailability(requested swarm.NodeAvailability) (swarm.NodeAvailability, error) {
	if requested == "" {
		return swarm.NodeAvailabilityActive, nil
	}
	requested = swarm.NodeAvailability(strings.ToLower(string(requested)))
	return requested, checkAvailability(requested)
}

// AddressPools validates a new swarm's address pools and subnet prefix length and returns them with defaults applied.
// It also picks an ingress subnet that overlaps none of hostPrefixes.
func AddressPools(
	requested []netip.Prefix,
	size uint32,
	hostPrefixes []netip.Prefix,
) (pools []netip.Prefix, bits uint32, ingress netip.Prefix, err error) {
	if size == 0 {
		size = defaultSubnetSize
	}

	if size > maxSubnetSize {
		return nil, 0, netip.Prefix{}, invalidArgument("subnet size is out of range: %d", size)
	}

	if len(requested) > maxPools {
		return nil, 0, netip.Prefix{}, invalidArgument("%d address pools are too many: the maximum is %d",
			len(requested), maxPools)
	}

	if len(requested) == 0 {
		requested = []netip.Prefix{defaultPool()}
	}

	for _, p := range requested {
		switch {
		case !p.IsValid() || !p.Addr().Is4():
			return nil, 0, netip.Prefix{}, invalidArgument(
				"invalid base pool %s: it must be an IPv4 subnet, ADDRESS/BITS", p)
		case p.Addr().IsLoopback() || p.Addr().IsMulticast():
			return nil, 0, netip.Prefix{}, invalidArgument("invalid base pool %s: it is not a network of hosts", p)
		case int(size) < p.Bits():
			return nil, 0, netip.Prefix{}, invalidArgument("invalid CIDR: %q. Subnet size is too small for pool: %d",
				p, size)
		}

		for _, other := range pools {
			if other.Overlaps(p) {
				return nil, 0, netip.Prefix{}, invalidArgument("invalid base pool %s: it overlaps the pool %s",
					p, other)
			}
		}

		pools = append(pools, p.Masked())
	}

	// The mesh needs an address for every task that publishes a port. Take the last quarter of a pool, but at most a
	// /16 and at least one subnet. If the host uses that range, search downward.
	for _, p := range pools {
		width := min(max(p.Bits()+2, ingressBits), int(size))
		for i := uint64(1) << (width - p.Bits()); i > 0; i-- {
			ingress = nthSubnet(p, width, i-1)
			if !slices.ContainsFunc(hostPrefixes, ingress.Overlaps) {
				return pools, size, ingress, nil
			}
		}
	}

	return nil, 0, netip.Prefix{}, invalidArgument(
		"no subnet of %v is free for the routing mesh: this host has addresses or name servers there; "+
			"name another pool with --default-addr-pool",
		pools)
}

// DataPathPort validates the UDP port for tunnels. As in Swarm, 0 selects the IANA port for VXLAN.
func DataPathPort(requested uint32) (uint16, error) {
	const vxlan = 4789
	switch {
	case requested == 0:
		return vxlan, nil
	case requested < 1024 || requested > 49151:
		return 0, invalidArgument("Datapath port number is not in valid range (1024-49151) : %d", requested)
	}
	return uint16(requested), nil
}

func checkHeartbeat(d time.Duration) error {
	switch {
	case d < 0:
		return invalidArgument("heartbeat time period cannot be a negative duration")
	case d != 0 && d < minHeartbeatPeriod:
		return invalidArgument("heartbeat time period cannot be shorter than %s", minHeartbeatPeriod)
	case d > maxHeartbeatPeriod:
		return invalidArgument("heartbeat time period cannot be longer than %s", maxHeartbeatPeriod)
	}
	return nil
}
