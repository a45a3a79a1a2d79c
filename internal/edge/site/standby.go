package site

import (
	"maps"
	"slices"
	"time"
)

// A standby publishes its addresses only while its lease has a claim on the name, and active sites publish theirs only
// while no lease has one. The claim lives in the zone, so it outlasts the leaders of both.
//
//	standing by ── no active site has served for a TTL ──> claim ── an active site removes it ──> standing by

// The reasons why a site does not serve a name although nothing has failed there.
const (
	reasonPlanned = "planned" // a planned gap, a restore or maintenance has stopped its tasks
	reasonWaiting = "waiting" // its tasks run, but the name is another site's
)

// isResponsible reports whether the site is alive and accounts for the name, so that no standby has to.
func (s sighting) isResponsible() bool {
	isWell := s.up || s.reason != ""
	return isWell && !s.isExpired() && (!s.isStandby || s.hasClaim)
}

// takeoverDelay returns for how long a standby must have seen no renewal by a responsible site. That site may have
// served for one interval after its last renewal, so the name has then been without it for a TTL.
func takeoverDelay(ttl time.Duration) time.Duration { return ttl + renewalInterval(ttl) }

// mayHaveMissedResponsibleRenewal reports whether the holder of current was responsible at the last read, and has
// renewed more than once since. A site writes at once when its tasks fail, which can replace a lease before it is read.
func (v view) mayHaveMissedResponsibleRenewal(current lease) bool {
	for _, last := range v.others {
		if last.swarm == current.swarm && last.isResponsible() && current.renewals-last.renewals > 1 {
			return true
		}
	}
	return false
}

// decideAsStandby returns the own lease with or without a claim. v must hold the zone as it was just read.
func (v *view) decideAsStandby(self lease, want treatment) lease {
	others := slices.Collect(maps.Values(v.others))

	// An active site of version 0.5 ignores claims. A lease that this leader has only found may be a dead site's.
	hasReturned := func(s sighting) bool { return s.serving() && s.witnessed && !s.isStandby }

	switch {
	case v.own.hasClaim:
		self.hasClaim = !slices.ContainsFunc(others, hasReturned)
		self.hasData = self.hasData || v.own.hasData // what has been written stays, whatever is deployed afterwards
	case want == serve && v.unserved >= takeoverDelay(self.ttl):
		self.hasClaim = !slices.ContainsFunc(others, sighting.isResponsible)
	}

	return self
}

// endClaims removes the standbys' claims from their leases if this active site may have the name back. It reports
// whether a claim remains.
func (v *view) endClaims(ttl time.Duration, want treatment) (isClaimed bool) {
	mayEnd := func(s sighting) bool {
		switch {
		case want == reclaim:
			return true
		case want != serve || s.hasData: // only a user can tell whose data is right
			return false
		}
		return v.healthy >= ttl || !s.isResponsible()
	}

	for value, s := range maps.Clone(v.others) {
		if !s.hasClaim {
			continue
		}
		if !mayEnd(s) {
			isClaimed = true
			continue
		}

		// A dead standby cannot end its claim, and would otherwise stop this site's next leader.
		delete(v.others, value)
		s.hasClaim, s.up, s.reason = false, false, reasonWaiting
		for _, ended := range s.encode() {
			v.others[ended] = s
		}
	}

	return isClaimed
}
