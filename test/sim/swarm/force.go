package swarm

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// rejoinTimeout bounds how long a superseded manager may take to become a worker.
const rejoinTimeout = 90 * time.Second

// clampHosts maps the faults' host indexes into the range of existing hosts.
func clampHosts(faults []fault, hosts int) []fault {
	for i := range faults {
		f := &faults[i]
		f.host %= hosts
		f.otherHost %= hosts
		if f.otherHost == f.host {
			f.otherHost = (f.host + 1) % hosts
		}

		for j := range f.side {
			f.side[j] %= hosts
		}
	}

	return faults
}

// forceNewCluster kills all managers but one and runs --force-new-cluster on the survivor. The others then return and
// must become workers. Clients pause first until every manager has every acknowledged write, since the survivor can
// keep only what it has. It returns false if there was only one manager or a check failed.
func (w *world) forceNewCluster(work *workload) bool {
	work.paused.Store(true)
	defer work.paused.Store(false)

	time.Sleep(requestTimeout) // let pending requests finish
	w.settle()
	var managers []*host
	for n := range store.List[*cluster.Node](w.snapshot()) {
		if h := w.hostOf(n.ID); h != nil && n.Spec.Role == swarm.NodeRoleManager {
			managers = append(managers, h)
		}
	}

	w.mu.Lock()
	failed := len(w.violations) > 0
	w.mu.Unlock()
	if failed || len(managers) < 2 {
		return false
	}

	rng := rand.New(rand.NewPCG(w.seed, 0xf04ce))
	rng.Shuffle(len(managers), func(i, j int) { managers[i], managers[j] = managers[j], managers[i] })
	survivor := managers[0]
	lost := managers[1:]
	w.tracef("%s loses the other managers for good", survivor.name)
	w.mu.Lock()
	w.stats.Forced++
	for _, h := range lost {
		h.superseded = true
	}
	w.mu.Unlock()

	for _, h := range lost {
		h.crash(rng.IntN(2) == 0)
	}

	time.Sleep(randomDuration(rng, time.Second, 8*time.Second))
	w.mu.Lock()
	w.forcing = survivor
	w.mu.Unlock()
	if err := w.initSwarm(survivor, true); err != nil {
		w.failf("--force-new-cluster on %s: %v", survivor.name, err)
		return false
	}

	work.paused.Store(false)
	for _, h := range lost { // one at a time: together they could form a quorum of the old swarm
		h.start()
		began := time.Now()
		for !w.isWorker(h) {
			if time.Since(began) > rejoinTimeout {
				w.failf("%s is not a worker of the new swarm %v after it came back", h.name, rejoinTimeout)
				return false
			}

			time.Sleep(pollInterval)
		}

		w.mu.Lock()
		h.superseded = false
		w.mu.Unlock()
	}

	for _, h := range lost {
		if rng.IntN(4) > 0 {
			w.updateNode(h, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleManager })
		}
	}

	time.Sleep(randomDuration(rng, 0, 5*time.Second))
	return true
}

// isWorker reports whether a host is an active worker.
func (w *world) isWorker(h *host) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()

	var info struct{ Swarm swarm.Info }
	if h.get(ctx, "/info", &info) != nil {
		return false
	}

	return info.Swarm.LocalNodeState == swarm.LocalNodeStateActive && !info.Swarm.ControlAvailable
}
