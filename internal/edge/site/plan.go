package site

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/edge/dnszone"
)

// leaseRetention is how long the lease of a lost site stays in the zone, so that users can see what happened.
const leaseRetention = 24 * time.Hour

// treatment tells a round what to do with a name. Of those that its services ask for, the greatest applies.
type treatment int

const (
	withdraw treatment = iota // no service has the name now
	idle                      // its services run no task
	pause                     // they run no task, as planned
	serve
	reclaim // serve, and take the name back from a standby at once
)

func (i treatment) hasTasks() bool { return i == serve || i == reclaim }

// sighting is a lease with what this leader has observed of it. No two sites compare their clocks.
type sighting struct {
	lease
	// unchanged leaves out the time in which this site could not use the zone, when others may not have either.
	unchanged time.Duration
	// witnessed is false for a lease that was already there when this leader first looked.
	witnessed bool
}

func (s sighting) state() string {
	switch {
	case s.isExpired():
		return cluster.LeaseExpired
	case s.reason == reasonWaiting:
		return cluster.LeaseWaiting
	case !s.up:
		return cluster.LeaseIdle
	case s.witnessed:
		return cluster.LeaseRenewed
	}
	return cluster.LeaseFound
}

func (s sighting) isExpired() bool { return s.unchanged >= s.lifetime() }

func (s sighting) serving() bool { return s.up && !s.isExpired() }

// view holds a name's records after a round. It is immutable, and the zero value precedes the first round.
type view struct {
	rounds int
	own    lease
	others map[string]sighting // by TXT value
	addrs  []netip.Addr
	// isProxied is as in [dnszone.Set].
	isProxied bool
	// leaseLost means that the zone lacked the lease that the previous round wrote.
	leaseLost bool
	// unserved is the time since another site that is responsible for the name last renewed its lease, and healthy
	// the time since this site's tasks run. Both are observed time, as in a sighting.
	unserved time.Duration
	healthy  time.Duration
}

// plan returns the changes of one round, and the view once they are applied. It is pure. self has the site's addresses,
// or none if they are unknown; sets belong to [keysOf]; and elapsed is the time by which unchanged leases have aged.
func (v view) plan(self lease, want treatment, sets []dnszone.Set, elapsed time.Duration) (view, []dnszone.Change) {
	next, foreign := v.observe(self.holder, sets, elapsed)
	if want.hasTasks() && (v.own.up || v.own.reason == reasonWaiting) {
		next.healthy = v.healthy + elapsed
	}
	self = next.decide(self, want)

	// Deleting the last address of a name that Cloudflare proxies would bring the name back without the proxy. So it
	// stays, under an idle lease by which the next site to serve the name replaces it.
	hasOwnSetting := sets[1].HasOwnSetting || sets[2].HasOwnSetting
	leavesLease := want == withdraw && hasOwnSetting && len(next.liveAddrs(self)) == 0
	if leavesLease {
		self.hasClaim = false
		next.renew(self, idle)
	} else {
		next.renew(self, want)
	}

	texts := slices.AppendSeq(foreign, maps.Keys(next.others))
	if want != withdraw || leavesLease {
		texts = append(texts, next.own.encode()...)
	}

	ipv4 := slices.DeleteFunc(slices.Clone(next.addrs), netip.Addr.Is6)
	ttl := uint32(next.lowestTTL() / time.Second)

	var changes []dnszone.Change
	for i, values := range [][]string{texts, formatAddrs(ipv4), formatAddrs(without(next.addrs, ipv4))} {
		// Existing records may have another TTL. Try only once, since providers have a minimum.
		resetTTL := v.rounds == 1 && len(values) > 0 && sets[i].TTL != ttl
		if change, differs := sets[i].Replace(values, ttl); differs || resetTTL {
			changes = append(changes, change)
		}
	}

	return next, changes
}

// observe returns the view of sets as they are, and the TXT values that are no leases.
func (v view) observe(self holder, sets []dnszone.Set, elapsed time.Duration) (next view, foreign []string) {
	next = view{
		rounds: v.rounds + 1,
		others: map[string]sighting{},
		addrs:  parseAddrs(slices.Concat(sets[1].Values, sets[2].Values)),
	}
	next.unserved = v.unserved + elapsed
	next.isProxied = sets[1].IsProxied

	for _, value := range sets[0].Values {
		l, ok := parseLease(value)
		switch seen, known := v.others[value]; {
		case !ok:
			foreign = append(foreign, value)
		case l.swarm == self.swarm:
			l.addrs = union(l.addrs, next.own.addrs)
			l.hasClaim = l.hasClaim || next.own.hasClaim
			next.own = l
		case known:
			seen.unchanged += elapsed
			next.others[value] = seen
		default:
			next.others[value] = sighting{lease: l, witnessed: v.rounds > 0}
			if next.others[value].isResponsible() {
				next.unserved = 0
			} else if v.mayHaveMissedResponsibleRenewal(l) {
				next.unserved = min(next.unserved, elapsed)
			}
		}
	}

	next.leaseLost = v.rounds > 0 && next.own.swarm != self.swarm
	return next, foreign
}

// decide returns the own lease with its state for this round.
func (v *view) decide(self lease, want treatment) lease {
	var mayServe bool
	if self.isStandby {
		self = v.decideAsStandby(self, want)
		mayServe = self.hasClaim
	} else {
		mayServe = !v.endClaims(self.ttl, want)
	}

	switch {
	case want == pause:
		self.reason = reasonPlanned
	case want.hasTasks() && mayServe:
		self.up = true
	case want.hasTasks():
		self.reason = reasonWaiting
	}
	return self
}

// renew replaces the own lease, and updates the addresses to match all leases.
func (v *view) renew(self lease, want treatment) {
	if len(self.addrs) == 0 {
		self.addrs = v.own.addrs
	}
	self.renewals = v.own.renewals + 1

	// A name without addresses helps no client, and resolvers would cache its absence.
	if addrs := v.liveAddrs(self); len(addrs) > 0 || want == withdraw {
		v.addrs = addrs
	} else if len(v.addrs) == 0 && !self.isStandby {
		v.addrs = self.addrs
	}

	// A lease names its addresses for as long as they are in the zone, or they could never be removed.
	if !self.up {
		self.addrs = intersection(union(self.addrs, v.own.addrs), v.addrs)
	}
	maps.DeleteFunc(v.others, func(_ string, s sighting) bool {
		return s.unchanged >= leaseRetention && len(without(intersection(s.addrs, v.addrs), self.addrs)) == 0
	})

	v.own = self
}

// liveAddrs adds this site's addresses if it serves, and removes those named only by expired or idle leases. An
// address without a lease stays: it is the user's, or its lease was written after this site read the others.
func (v *view) liveAddrs(self lease) []netip.Addr {
	leased := v.own.addrs
	var serving []netip.Addr
	for _, s := range v.others {
		leased = union(leased, s.addrs)
		if s.serving() {
			serving = union(serving, s.addrs)
		}
	}

	addrs := without(v.addrs, without(leased, serving))
	if self.up {
		return union(addrs, self.addrs)
	}
	return addrs
}

// lowestTTL returns the TTL for the records, which all serving sites share.
func (v view) lowestTTL() time.Duration {
	ttl := v.own.ttl
	for _, s := range v.others {
		if s.serving() {
			ttl = min(ttl, s.ttl)
		}
	}
	return ttl
}

// untilExpiry returns the time until the next lease of another site expires or this standby takes over, or limit if
// that is less.
func (v view) untilExpiry(limit time.Duration) time.Duration {
	if delay := takeoverDelay(v.own.ttl); v.own.isStandby && v.unserved < delay {
		limit = min(limit, delay-v.unserved)
	}

	for _, s := range v.others {
		if s.serving() {
			limit = min(limit, s.lifetime()-s.unchanged)
		}
	}
	return limit
}

// describe returns the view for users, with this site first. age is the time since its round.
func (v view) describe(age time.Duration) (out cluster.DNSName) {
	if v.rounds == 0 {
		return out
	}

	byHolder := map[holder]sighting{}
	for _, s := range v.others {
		s.addrs = union(s.addrs, byHolder[s.holder].addrs)
		byHolder[s.holder] = s
	}
	others := slices.SortedFunc(maps.Values(byHolder), func(a, b sighting) int {
		return cmp.Or(cmp.Compare(a.site, b.site), cmp.Compare(a.swarm, b.swarm))
	})

	unleased := v.addrs
	for _, s := range slices.Insert(others, 0, sighting{lease: v.own, witnessed: true}) {
		unleased = without(unleased, s.addrs)
		out.Sites = append(out.Sites, cluster.DNSSite{
			Site:      s.site,
			Self:      s.holder == v.own.holder,
			Addresses: formatAddrs(intersection(s.addrs, v.addrs)),
			State:     s.state(),
			Unchanged: s.unchanged + age,
			Standby:   s.isStandby,
			TookOver:  s.hasClaim,
			HasData:   s.hasData,
		})
	}

	out.Unleased = formatAddrs(unleased)
	out.Proxied = v.isProxied && hasPublic(v.addrs)
	return out
}

func hasPublic(addrs []netip.Addr) bool {
	return slices.ContainsFunc(addrs, func(a netip.Addr) bool { return !cluster.IsPrivate(a) })
}
