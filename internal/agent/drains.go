package agent

import (
	"net/netip"
	"reflect"
	"slices"
	"time"

	"shoal.dev/shoal/internal/network"
)

// Taking a backend away costs one transaction in every container on its network, and so does taking many. The pause
// between two such rounds grows with the containers, so that a burst of stops takes few rounds.
const (
	drainPausePerContainer = 10 * time.Millisecond
	maxDrainPause          = 300 * time.Millisecond // a tenth of the time that managers wait for a node
	minDrainBatch          = 16                     // with fewer containers, a round is too cheap for a pause
)

// drainBatcher decides when a desired state that only drains tasks is applied. The first after a quiet period does not
// wait.
type drainBatcher struct {
	inEffect network.Desired // zero if unknown
	resume   time.Time       // the end of the pause
}

// delay returns how long d should wait for further drains.
func (b *drainBatcher) delay(d network.Desired) time.Duration {
	left := time.Until(b.resume)
	if left <= 0 || drainPause(b.inEffect, d) == 0 || !onlyDrains(b.inEffect, d) {
		return 0
	}
	return left
}

// record notes the outcome of applying d.
func (b *drainBatcher) record(d network.Desired, err error) {
	if err != nil {
		*b = drainBatcher{}
		return
	}

	if pause := drainPause(b.inEffect, d); pause > 0 {
		b.resume = time.Now().Add(pause)
	}

	b.inEffect = d
}

// drainPause returns how long further drains wait after the step from old to next. It is 0 if that removes no backend.
func drainPause(old, next network.Desired) time.Duration {
	containers := 0
	for _, o := range next.Overlays {
		i := slices.IndexFunc(old.Overlays, func(was *network.Overlay) bool { return was.ID == o.ID })
		if i < 0 || old.Overlays[i] == o || o.KeepsBackendsOf(old.Overlays[i]) {
			continue
		}

		for _, e := range o.Endpoints {
			if e.NodeID == next.Self {
				containers++
			}
		}
	}

	if containers < minDrainBatch {
		return 0
	}

	return min(time.Duration(containers)*drainPausePerContainer, maxDrainPause)
}

// onlyDrains reports whether next differs from old only in that tasks on overlay networks are stopped in order. No
// connection suffers if that is applied late, because a draining task runs until every node has applied it.
func onlyDrains(old, next network.Desired) bool {
	return old.Edge == next.Edge && old.Ingress.Equal(next.Ingress) && slices.Equal(old.PortLists, next.PortLists) &&
		slices.EqualFunc(old.Overlays, next.Overlays, overlayOnlyDrains)
}

func overlayOnlyDrains(old, next *network.Overlay) bool {
	if old == next {
		return true
	}

	a, b := *old, *next
	for _, o := range []*network.Overlay{&a, &b} {
		o.Peers, o.Endpoints, o.VIPs, o.Names = nil, nil, nil, nil
	}

	return reflect.DeepEqual(a, b) &&
		isSubsequence(next.Peers, old.Peers) &&
		isSubsequence(next.Endpoints, old.Endpoints) &&
		old.KeepsBackendsOf(next) &&
		keepsNames(old, next) &&
		!losesServingTask(old, next)
}

// losesServingTask reports whether a task that gets new connections in old has ended in next.
func losesServingTask(old, next *network.Overlay) bool {
	ended := map[netip.Addr]bool{}
	for _, e := range old.Endpoints {
		ended[e.Addr] = true
	}

	for _, e := range next.Endpoints {
		delete(ended, e.Addr)
	}

	anyEnded := func(addrs []netip.Addr) bool {
		return slices.ContainsFunc(addrs, func(a netip.Addr) bool { return ended[a] })
	}
	return slices.ContainsFunc(old.VIPs, func(v network.VIP) bool { return anyEnded(v.Backends) }) ||
		slices.ContainsFunc(old.Names, func(n network.Name) bool { return anyEnded(n.Addrs) })
}

// keepsNames reports whether o has all names of other, with at least the same addresses.
func keepsNames(o, other *network.Overlay) bool {
	addrs := make(map[string][]netip.Addr, len(o.Names))
	for _, n := range o.Names {
		addrs[n.Name] = n.Addrs
	}

	return !slices.ContainsFunc(other.Names, func(n network.Name) bool {
		have, known := addrs[n.Name]
		return !known || !isSubsequence(n.Addrs, have)
	})
}

// isSubsequence reports whether all has the elements of some, in the same order.
func isSubsequence[T comparable](some, all []T) bool {
	for _, v := range all {
		if len(some) > 0 && some[0] == v {
			some = some[1:]
		}
	}
	return len(some) == 0
}
