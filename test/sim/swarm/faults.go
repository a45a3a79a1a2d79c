package swarm

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// injectFaults starts each fault at its time and waits until all are over.
func (w *world) injectFaults(faults []fault) {
	began := time.Now()
	var all sync.WaitGroup
	for i, f := range faults {
		time.Sleep(time.Until(began.Add(f.at)))
		w.tracef("> %v", f)
		rng := rand.New(rand.NewPCG(w.seed, uint64(1000+i)))
		all.Go(func() { w.injectFault(f, rng) })
	}

	all.Wait()
}

// injectFault applies one fault and returns when it is over.
func (w *world) injectFault(f fault, rng *rand.Rand) {
	h := w.hosts[f.host]
	onLeader := slices.Contains([]string{killLeader, cutLeader, demoteLeader, jumpClock}, f.kind)
	if leader := w.leader(); leader != nil && onLeader {
		h = leader
		w.tracef("%s leads", h.name)
	}

	paths := func(from, to []*host) (ps []path) {
		for _, a := range from {
			for _, b := range to {
				if a != b {
					ps = append(ps, path{a.ip, b.ip})
				}
			}
		}

		return ps
	}

	me := []*host{h}
	other := []*host{w.hosts[f.otherHost]}
	switch f.kind {
	case isolate, cutLeader:
		w.cutFor(f.duration, append(paths(me, w.hosts), paths(w.hosts, me)...))
	case dropInbound:
		w.cutFor(f.duration, paths(w.hosts, me))
	case dropOutbound:
		w.cutFor(f.duration, paths(me, w.hosts))
	case cutOneWay:
		w.cutFor(f.duration, paths(me, other))
	case cutBoth:
		w.cutFor(f.duration, append(paths(me, other), paths(other, me)...))
	case partition:
		var in, out []*host
		for i, h := range w.hosts {
			if slices.Contains(f.side, i) {
				in = append(in, h)
			} else {
				out = append(out, h)
			}
		}

		w.cutFor(f.duration, append(paths(in, out), paths(out, in)...))
	case slowNet, lossyNet:
		w.degradeFor(f, append(paths(me, w.hosts), paths(w.hosts, me)...))
	case resetConns:
		w.net.reset(h.ip, w.hosts[f.otherHost].ip)
	case kill, killLeader:
		w.downFor(f.duration, false, h)
	case losePower:
		w.downFor(f.duration, true, h)
	case blackout:
		w.downFor(f.duration, true, w.hosts...)
	case restart, stopDaemon:
		h.stop()
		time.Sleep(f.duration)
		h.start()
	case crashInWrite:
		h.crashAt.Store(f.amount)
		time.Sleep(f.duration)
		h.crashAt.Store(0)
		h.start()
	case slowDisk:
		h.diskLag.Store(f.amount * int64(time.Millisecond) / 4)
		time.Sleep(f.duration)
		h.diskLag.Store(0)
	case fullDisk:
		h.diskFull.Store(true)
		time.Sleep(f.duration)
		h.diskFull.Store(false)
	case setClock:
		h.clockOffset.Store(f.amount * int64(time.Second))
	case jumpClock:
		h.clockOffset.Store(int64(year))
		time.Sleep(f.duration)
		h.clockOffset.Store(0)
	case promote:
		w.updateNode(h, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleManager })
	case demote, demoteLeader:
		w.updateNode(h, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker })
	case swapRoles:
		w.updateNode(h, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker })
		w.updateNode(w.hosts[f.otherHost], func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleManager })
	case drain:
		w.updateNode(h, func(s *swarm.NodeSpec) { s.Availability = swarm.NodeAvailabilityDrain })
		time.Sleep(f.duration)
		w.updateNode(h, func(s *swarm.NodeSpec) { s.Availability = swarm.NodeAvailabilityActive })
	case leave:
		w.leaveAndRejoin(h)
	case replace:
		w.replaceHost(h)
	case crashTask:
		for _, c := range h.runningTasks() {
			if e := h.currentEngine(); e != nil && e.Crash(c.ID, 1+rng.IntN(100)) == nil {
				break
			}
		}
	}
}

func (w *world) cutFor(d time.Duration, ps []path) {
	w.net.update(func() {
		for _, p := range ps {
			w.net.cut[p]++
		}
	})
	time.Sleep(d)
	w.net.update(func() {
		for _, p := range ps {
			w.net.cut[p]--
		}
	})
}

func (w *world) degradeFor(f fault, ps []path) {
	set := func(on bool) {
		w.net.update(func() {
			for _, p := range ps {
				switch {
				case f.kind == slowNet && on:
					w.net.slow[p] = time.Duration(f.amount) * time.Millisecond
				case f.kind == slowNet:
					delete(w.net.slow, p)
				case on:
					w.net.lossy[p] = int(f.amount)
				default:
					delete(w.net.lossy, p)
				}
			}
		})
	}
	set(true)
	time.Sleep(f.duration)
	set(false)
}

// slowEntries adds lag to the hosts' log appends that start within the next d.
func (w *world) slowEntries(lag, d time.Duration, hosts ...*host) {
	for _, h := range hosts {
		h.entryLag.Store(int64(lag))
	}
	time.Sleep(d)
	for _, h := range hosts {
		h.entryLag.Store(0)
	}
}

func (w *world) downFor(d time.Duration, powerLoss bool, hosts ...*host) {
	var all sync.WaitGroup
	for _, h := range hosts {
		w.mu.Lock()
		w.stats.Crashes++
		w.mu.Unlock()
		all.Go(func() { h.crash(powerLoss) })
	}

	all.Wait()
	time.Sleep(d)
	for _, h := range hosts {
		h.start()
	}
}

// leader returns the leader according to the first manager that knows one, or nil.
func (w *world) leader() (found *host) {
	w.tryHosts(0, func(m *host) bool {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()

		resp, err := m.request(ctx, http.MethodGet, "/nodes", nil)
		var nodes []swarm.Node
		if err != nil || resp.status != http.StatusOK || resp.stale || json.Unmarshal(resp.body, &nodes) != nil {
			return false
		}

		for _, n := range nodes {
			if n.ManagerStatus != nil && n.ManagerStatus.Leader {
				found = w.hostOf(n.ID)
			}
		}

		return found != nil
	})

	return found
}

// hostOf returns the host with the given node ID, or nil.
func (w *world) hostOf(id string) *host {
	for _, h := range w.hosts {
		if h.id() == id {
			return h
		}
	}

	return nil
}

// tryHosts calls do on each running host, starting at index first, until it returns true.
func (w *world) tryHosts(first int, do func(*host) bool) bool {
	for i := range w.hosts {
		h := w.hosts[(first+i)%len(w.hosts)]
		if h.daemon() != nil && do(h) {
			return true
		}
	}

	return false
}

// updateNode changes a node's spec through any manager.
func (w *world) updateNode(h *host, change func(*swarm.NodeSpec)) bool {
	return w.updateNodeByID(h.id(), change)
}

func (w *world) updateNodeByID(id string, change func(*swarm.NodeSpec)) bool {
	return w.tryHosts(int(mix(w.seed)%7), func(m *host) bool {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		defer cancel()

		resp, err := m.request(ctx, http.MethodGet, "/nodes/"+id, nil)
		if err != nil || resp.status != http.StatusOK || resp.stale {
			return false
		}

		var n swarm.Node
		if json.Unmarshal(resp.body, &n) != nil {
			return false
		}

		change(&n.Spec)
		url := fmt.Sprintf("/nodes/%s/update?version=%d", id, n.Version.Index)
		resp, err = w.call(m, requestTimeout, http.MethodPost, url, n.Spec)
		return err == nil && resp.status < 500
	})
}

// leaveAndRejoin demotes a host, makes it leave, removes its node, and joins it again as a new node.
func (w *world) leaveAndRejoin(h *host) {
	id := h.id()
	manager := false
	w.updateNode(h, func(s *swarm.NodeSpec) {
		manager = s.Role == swarm.NodeRoleManager
		s.Role = swarm.NodeRoleWorker
	})
	demoted := func() bool {
		var n swarm.Node
		return w.tryHosts(0, func(m *host) bool {
			ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
			defer cancel()

			return m.get(ctx, "/nodes/"+id, &n) == nil
		}) && n.Spec.Role == swarm.NodeRoleWorker && n.ManagerStatus == nil
	}
	for range 10 {
		if demoted() {
			break
		}

		time.Sleep(time.Second)
	}

	if !demoted() {
		return
	}
	if !w.forceLeave(h) {
		return
	}

	w.tryHosts(1, func(m *host) bool {
		resp, err := w.call(m, requestTimeout, http.MethodDelete, "/nodes/"+id+"?force=1", nil)
		return err == nil && (resp.status == http.StatusOK || resp.status == http.StatusNotFound)
	})
	w.rejoin(h, manager)
}

// replaceHost simulates a script that demotes and removes a dead host's node at once, then joins a new machine with
// the same role and address. If the swarm cannot spare the node, the old host comes back instead.
func (w *world) replaceHost(h *host) {
	id := h.id()
	manager := false
	removed := false
	w.mu.Lock()
	w.stats.Crashes++
	w.mu.Unlock()
	h.crash(true)
	for range 30 {
		w.updateNodeByID(id, func(s *swarm.NodeSpec) {
			manager = manager || s.Role == swarm.NodeRoleManager
			s.Role = swarm.NodeRoleWorker
		})
		removed = w.tryHosts(1, func(m *host) bool {
			resp, err := w.call(m, requestTimeout, http.MethodDelete, "/nodes/"+id+"?force=1", nil)
			return err == nil && (resp.status == http.StatusOK || resp.status == http.StatusNotFound)
		})
		if removed {
			break
		}

		time.Sleep(time.Second)
	}

	h.start()
	if removed && w.forceLeave(h) {
		w.rejoin(h, manager)
	}
}

// forceLeave makes a host leave its swarm and reports whether it did.
func (w *world) forceLeave(h *host) bool {
	a, err := w.call(h, membershipTimeout, http.MethodPost, "/swarm/leave?force=1", nil)
	if err != nil || a.status != http.StatusOK {
		return false
	}
	h.setID("")
	return true
}

// rejoin joins a host to the swarm, with retries, and reports whether it succeeded.
func (w *world) rejoin(h *host, manager bool) bool {
	for range 20 {
		var through []*host
		for _, m := range w.runningHosts() {
			if m != h {
				through = append(through, m)
			}
		}

		if err := w.join(h, manager, through...); err == nil {
			return true
		}

		time.Sleep(2 * time.Second)
	}

	return false
}
