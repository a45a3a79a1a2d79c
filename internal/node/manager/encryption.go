package manager

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	// switchStepTimeout is how long nodes get to apply a step. It outlasts a daemon's restart and a change of leader.
	switchStepTimeout = 30 * time.Second
	// switchPollInterval is the delay between the rounds in which nodes are asked.
	switchPollInterval = 100 * time.Millisecond
	// switchCallTimeout bounds one question, and maxSwitchCalls the questions at a time.
	switchCallTimeout = 5 * time.Second
	maxSwitchCalls    = 64
)

// switchRunner carries a swarm's switch to encryption through its steps. The step is in the Swarm record, so a new
// leader goes on where the last one stopped, and no client needs to stay.
type switchRunner struct {
	store *store.Store
	// checkNode returns nil if a node has applied a step; see [rpc.PathSwitchCheck].
	checkNode func(ctx context.Context, nodeID string, step cluster.SwitchStep) error
	// checkTunnels sends test packets through the WireGuard interfaces of nodes.
	checkTunnels func(ctx context.Context, nodeIDs []string) []shoalapi.Tunnel

	tested map[string]bool // the nodes whose tunnels have passed in this switch and term, by ID
}

// runSwitches is the leader's job for switches to encryption.
func (m *Manager) runSwitches(ctx context.Context) {
	r := &switchRunner{
		store:     m.store,
		checkNode: m.checkSwitchOn,
		checkTunnels: func(ctx context.Context, nodeIDs []string) []shoalapi.Tunnel {
			return m.CheckTunnels(ctx, TunnelCheck{NodeIDs: nodeIDs, WireGuard: true})
		},
	}
	r.run(ctx)
}

func (m *Manager) checkSwitchOn(ctx context.Context, nodeID string, step cluster.SwitchStep) error {
	ctx, cancel := context.WithTimeout(ctx, switchCallTimeout)
	defer cancel()

	return m.callNode(ctx, nodeID, rpc.PathSwitchCheck, step, nil, rpc.MaxBody)
}

// run takes every step that the record asks for, until ctx is done.
func (r *switchRunner) run(ctx context.Context) {
	for ctx.Err() == nil {
		step := r.awaitStep(ctx)
		if step != 0 && r.takeStep(ctx, step) != nil {
			_ = wait.Sleep(ctx, time.Second) // the write failed, as it does when the term ends
		}
	}
}

// awaitStep returns the current step as soon as there is one, or 0 when ctx is done.
func (r *switchRunner) awaitStep(ctx context.Context) cluster.SwitchStep {
	w, snap := r.store.Watch()
	defer w.Close()

	for switchStep(snap) == 0 {
		if w.Await(ctx, nil, store.Affects(cluster.KindSwarm)) != nil {
			return 0
		}
		snap = r.store.Snapshot()
	}

	return switchStep(snap)
}

func switchStep(snap *store.Snapshot) cluster.SwitchStep {
	if s := snap.Swarm(); s != nil {
		return s.Switch.Step
	}
	return 0
}

// takeStep waits until all nodes have applied a step, tests their tunnels, and writes the outcome. It writes nothing
// if the switch was called off meanwhile, or a node has joined, for which the step is taken again.
func (r *switchRunner) takeStep(ctx context.Context, step cluster.SwitchStep) error {
	if step == cluster.SwitchTesting || r.tested == nil {
		r.tested = map[string]bool{}
	}

	failures := r.awaitNodes(ctx, step)
	if len(failures) == 0 && step.Prepares() && switchStep(r.store.Snapshot()) == step {
		failures = r.testTunnels(ctx)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}

	_, err := r.store.Update(ctx, func(tx *store.Tx) error {
		if switchStep(tx.Snapshot) != step {
			return nil
		}

		failures := failures
		if step.Prepares() && len(failures) == 0 {
			failures = control.SwitchObstacles(tx.Snapshot)
			if len(failures) == 0 && len(nodesExcept(tx.Snapshot, r.tested)) > 0 {
				return nil
			}
		}

		control.EndSwitchStep(tx, failures)
		return nil
	})
	return err
}

// nodesExcept returns the IDs of the nodes that are not in a set.
func nodesExcept(snap *store.Snapshot, set map[string]bool) (ids []string) {
	for n := range store.List[*cluster.Node](snap) {
		if !set[n.ID] {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// awaitNodes waits until every node has applied a step, and returns a line for each that fails to. While there is a
// way back, the first failure ends the wait, because traffic may suffer while nodes differ.
func (r *switchRunner) awaitNodes(ctx context.Context, step cluster.SwitchStep) []string {
	ctx, cancel := context.WithTimeout(ctx, switchStepTimeout)
	defer cancel()

	applied := map[string]bool{}
	errs := map[string]error{} // the last answer of each node that has not
	for {
		snap := r.store.Snapshot()
		if obstacles := control.SwitchObstacles(snap); step.Prepares() && len(obstacles) > 0 {
			return obstacles
		}

		waiting := nodesExcept(snap, applied)
		if len(waiting) == 0 || switchStep(snap) != step {
			return nil
		}

		var final, all []string
		for id, err := range r.askNodes(ctx, waiting, step) {
			applied[id] = err == nil
			if err == nil {
				continue
			}
			if errs[id] == nil || ctx.Err() == nil { // keep the node's last answer rather than a timeout error
				errs[id] = err
			}

			line := fmt.Sprintf("node %s: %v", control.NodeDisplayName(snap, id), errs[id])
			all = append(all, line)
			if errdefs.IsFailedPrecondition(err) {
				final = append(final, line)
			}
		}

		if step.Prepares() && len(final) > 0 {
			return slices.Sorted(slices.Values(final))
		}
		if len(all) > 0 && wait.Sleep(ctx, switchPollInterval) != nil {
			return slices.Sorted(slices.Values(all))
		}
	}
}

// askNodes returns the result of checkNode for each node, by ID.
func (r *switchRunner) askNodes(ctx context.Context, ids []string, step cluster.SwitchStep) map[string]error {
	var mu sync.Mutex
	answers := map[string]error{}

	var g errgroup.Group
	g.SetLimit(maxSwitchCalls)
	for _, id := range ids {
		g.Go(func() error {
			err := r.checkNode(ctx, id, step)

			mu.Lock()
			defer mu.Unlock()
			answers[id] = err
			return nil
		})
	}

	_ = g.Wait()
	return answers
}

// testTunnels sends packets through WireGuard for the nodes that are not tested yet, and returns a line for each fault.
func (r *switchRunner) testTunnels(ctx context.Context) (failures []string) {
	snap := r.store.Snapshot()
	ids := nodesExcept(snap, r.tested)
	if len(ids) == 0 {
		return nil
	}

	_, hasMesh := snap.IngressNetwork() // without one, only nodes that share a network are peers
	for _, t := range r.checkTunnels(ctx, ids) {
		if t.Status == shoalapi.TunnelBroken || t.Status == shoalapi.TunnelUntested && hasMesh {
			failures = append(failures, fmt.Sprintf("%s, %s: %s", t.From, t.To, t.Found))
		}
	}

	for _, id := range ids {
		r.tested[id] = len(failures) == 0
	}
	return failures
}
