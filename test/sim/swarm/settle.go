package swarm

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

const (
	// settleTimeout bounds convergence after the last fault. It allows for an election, three heartbeat periods per
	// node, restart delays, and superseded managers, which check every 10 s.
	settleTimeout = 90 * time.Second
	// quietPeriod is how long there must be no writes before the swarm counts as settled. Releasing addresses and
	// reaping old tasks happen with a delay.
	quietPeriod = 8 * time.Second
	// stablePeriod is how long a settled swarm must then stay unchanged.
	stablePeriod = 20 * time.Second
	// pollInterval is how often the swarm's state is checked.
	pollInterval = 250 * time.Millisecond
)

// heal clears all faults and starts every daemon.
func (w *world) heal() {
	w.tracef("all faults end")
	w.net.update(func() {
		clear(w.net.cut)
		clear(w.net.slow)
		clear(w.net.lossy)
	})
	for _, h := range w.hosts {
		h.crashAt.Store(0)
		h.diskLag.Store(0)
		h.diskFull.Store(false)
		h.clockOffset.Store(0)
		h.start()
	}
}

// settle waits until the swarm reaches its desired state and checks that it stays there.
func (w *world) settle() {
	began := time.Now()
	var reason string
	var index uint64
	since := began
	for time.Since(began) < settleTimeout {
		w.mu.Lock()
		if now := w.audit.LastChange(); now != index {
			index = now
			since = time.Now()
		}
		w.mu.Unlock()

		reason = w.unsettledReason()
		if reason == "" {
			if time.Since(since) >= quietPeriod {
				break
			}

			reason = "the swarm keeps writing entries"
		}

		time.Sleep(pollInterval)
	}

	if reason != "" {
		w.failf("not settled %v after the last fault: %s", settleTimeout, reason)
		return
	}

	w.tracef("settled after %v", time.Since(began).Round(time.Millisecond))
	w.mu.Lock()
	w.stats.Slowest = max(w.stats.Slowest, time.Since(began))
	before := w.audit.LastChange()
	w.mu.Unlock()
	time.Sleep(stablePeriod)
	w.mu.Lock()
	after := w.audit.LastChange()
	w.mu.Unlock()
	if after != before {
		w.failf("a settled swarm wrote %d entries in %v", after-before, stablePeriod)
	}

	if reason := w.unsettledReason(); reason != "" {
		w.failf("the swarm did not stay settled: %s", reason)
	}

	w.compareReplicas()
}

// repairMembership joins hosts that are outside the swarm and removes nodes without a host. It returns what is still
// wrong, or "".
func (w *world) repairMembership() string {
	for i, h := range w.hosts {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		var info struct{ Swarm swarm.Info }
		err := h.get(ctx, "/info", &info)
		cancel()
		if err != nil {
			return fmt.Sprintf("%s: %v", h.name, err)
		}

		h.setID(info.Swarm.NodeID)
		if strings.Contains(info.Swarm.Error, "was removed from the swarm") {
			w.forceLeave(h)
			return h.name + " was removed"
		}

		if info.Swarm.LocalNodeState != swarm.LocalNodeStateInactive {
			continue
		}

		var others []*host
		for j, o := range w.hosts {
			if j != i {
				others = append(others, o)
			}
		}

		if err := w.join(h, false, others...); err != nil {
			return fmt.Sprintf("%s does not join: %v", h.name, err)
		}
	}

	for n := range store.List[*cluster.Node](w.snapshot()) {
		if w.hostOf(n.ID) != nil {
			continue
		}

		if n.Spec.Role == swarm.NodeRoleManager { // its host abandoned the join before becoming a voter
			w.updateNodeByID(n.ID, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker })
		}

		w.tryHosts(0, func(m *host) bool {
			resp, err := w.call(m, requestTimeout, http.MethodDelete, "/nodes/"+n.ID+"?force=1", nil)
			return err == nil && resp.status == http.StatusOK
		})
		return "node " + n.ID + " belongs to no host"
	}

	return ""
}

// unsettledReason returns how the swarm differs from its desired state, or "". It also repairs membership and
// reactivates drained nodes.
func (w *world) unsettledReason() string {
	for _, h := range w.hosts {
		proc := h.daemon()
		if proc == nil {
			return h.name + " does not run"
		}
	}

	if reason := w.repairMembership(); reason != "" {
		return reason
	}

	snap := w.snapshot()
	managers := 0
	for n := range store.List[*cluster.Node](snap) {
		if n.Status.State != swarm.NodeStateReady {
			return fmt.Sprintf("node %s (%s) is %s", n.ID, w.hostOf(n.ID).name, n.Status.State)
		}

		if n.Spec.Role == swarm.NodeRoleManager {
			managers++
		}

		if n.Spec.Availability != swarm.NodeAvailabilityActive {
			w.updateNode(w.hostOf(n.ID), func(s *swarm.NodeSpec) { s.Availability = swarm.NodeAvailabilityActive })
			return fmt.Sprintf("node %s is %s", n.ID, n.Spec.Availability)
		}
	}

	for _, h := range w.hosts {
		if reason := w.unsettledHost(snap, h, managers); reason != "" {
			return h.name + " " + reason
		}
	}

	return w.unsettledTasks(snap)
}

// unsettledHost checks that a host has the role in its record, and that a manager serves consistent reads.
func (w *world) unsettledHost(snap *store.Snapshot, h *host, managers int) string {
	n, ok := store.Get[*cluster.Node](snap, h.id())
	if !ok {
		return "has no record"
	}

	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()

	var info struct{ Swarm swarm.Info }
	if err := h.get(ctx, "/info", &info); err != nil {
		return err.Error()
	}
	if info.Swarm.ControlAvailable != (n.Spec.Role == swarm.NodeRoleManager) {
		return fmt.Sprintf("should be a %s but reports ControlAvailable=%v", n.Spec.Role, info.Swarm.ControlAvailable)
	}
	if !info.Swarm.ControlAvailable {
		return ""
	}
	if len(info.Swarm.RemoteManagers) != managers {
		return fmt.Sprintf("knows %d managers of %d", len(info.Swarm.RemoteManagers), managers)
	}

	resp, err := h.request(ctx, http.MethodGet, "/services", nil)
	switch {
	case err != nil:
		return err.Error()
	case resp.status != http.StatusOK || resp.stale:
		return fmt.Sprintf("answers %d, stale: %v: %s", resp.status, resp.stale, resp.message())
	}

	return ""
}

// unsettledTasks checks that every replica runs exactly once, on its assigned node, and that nothing else runs.
func (w *world) unsettledTasks(snap *store.Snapshot) string {
	hostByTask := map[string]*host{}
	for _, h := range w.hosts {
		for task := range h.runningTasks() {
			if other := hostByTask[task]; other != nil {
				return fmt.Sprintf("task %s runs on %s and on %s", task, other.name, h.name)
			}

			hostByTask[task] = h
		}
	}

	wanted := map[string]bool{}
	for s := range store.List[*cluster.Service](snap) {
		slots := map[int]string{}
		for t := range snap.TasksByService(s.ID) {
			if !t.WantsToRun() {
				continue
			}
			if other := slots[t.Slot]; other != "" {
				return fmt.Sprintf("tasks %s and %s are both slot %d of %s", other, t.ID, t.Slot, s.Spec.Name)
			}

			slots[t.Slot], wanted[t.ID] = t.ID, true
			if h := hostByTask[t.ID]; h == nil || h.id() != t.NodeID || t.Status.State != swarm.TaskStateRunning {
				return fmt.Sprintf("task %s of %s.%d is %s (%s)",
					t.ID, s.Spec.Name, t.Slot, t.Status.State, t.Status.Err)
			}
		}

		if want := *s.Spec.Mode.Replicated.Replicas; uint64(len(slots)) != want {
			return fmt.Sprintf("service %s has %d tasks of %d", s.Spec.Name, len(slots), want)
		}
	}

	for task, h := range hostByTask {
		if !wanted[task] {
			return fmt.Sprintf("task %s runs on %s but should not", task, h.name)
		}
	}

	return ""
}

// compareReplicas checks that every manager's store matches the committed state.
func (w *world) compareReplicas() {
	for _, h := range w.hosts {
		proc := h.daemon()
		if proc == nil || h.superseded {
			continue
		}

		n, ok := store.Get[*cluster.Node](w.snapshot(), h.id())
		s := proc.store.Load()
		if !ok || n.Spec.Role != swarm.NodeRoleManager || s == nil {
			continue
		}

		w.mu.Lock()
		err := w.audit.Compare(s.Snapshot())
		w.mu.Unlock()
		if err != nil {
			w.failf("manager %s differs from the committed records: %v", h.name, err)
		}
	}
}

// watchContainers checks, until ctx is done, that no two running containers share an address, or a slot on one host.
func (w *world) watchContainers(ctx context.Context) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()

	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		owners := map[string]string{}
		for _, h := range w.hosts {
			if !w.opts.StartsFirst {
				w.checkSlots(h)
			}

			for task, c := range h.runningTasks() {
				h.mu.Lock()
				a, ok := h.kernel.Ingress(c.ID)
				h.mu.Unlock()
				if !ok || !a.IsValid() {
					continue
				}

				owner := "task " + task + " on " + h.name
				if other := owners[a.String()]; other != "" {
					w.failf("%s and %s run with address %s", other, owner, a)
				}

				owners[a.String()] = owner
			}
		}
	}
}

// checkSlots checks that the host runs at most one container in each slot.
func (w *world) checkSlots(h *host) {
	owners := map[string]string{}
	for task, c := range h.runningTasks() {
		name := strings.TrimSuffix(c.Labels["com.docker.swarm.task.name"], "."+task)
		slot := c.Labels["com.docker.swarm.service.id"] + "/" + name
		if other := owners[slot]; other != "" {
			w.failf("tasks %s and %s both run as %s on %s", other, task, name, h.name)
		}

		owners[slot] = task
	}
}
