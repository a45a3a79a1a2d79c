package bench

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// measureFailover measures the time from the leader's power loss until another manager accepts a write. It measures
// nothing else, so that it can be repeated often.
func measureFailover(ctx context.Context, tb *testbed, r *Report, run int) error {
	lost, err := tb.findLeader(ctx)
	if err != nil {
		return err
	}

	via := lost%3 + 1
	// Make sure that the surviving manager sees the leader as ready before killing it.
	if _, err := tb.waitNodeState(ctx, via, lost, swarm.NodeStateReady); err != nil {
		return err
	}

	begin := time.Now()
	if err := tb.lab.Kill(ctx, tb.base+lost); err != nil {
		return err
	}
	if err := tb.waitWriteAccepted(ctx, via, fmt.Sprintf("failover-%d", run)); err != nil {
		return err
	}

	r.record("leader killed until the next change is accepted, alone", "s", time.Since(begin).Seconds())
	if err := tb.lab.Start(ctx, tb.base+lost); err != nil {
		return err
	}

	return poll(ctx, 20*time.Millisecond, func() error {
		res, err := tb.clients[via-1].NodeList(ctx, client.NodeListOptions{})
		if err != nil {
			return err
		}

		for _, n := range res.Items {
			isReachable := n.ManagerStatus != nil && n.ManagerStatus.Reachability == swarm.ReachabilityReachable
			if n.Status.State != swarm.NodeStateReady || !isReachable {
				return fmt.Errorf("%s is %s", n.Description.Hostname, n.Status.State)
			}
		}

		return nil
	})
}

// waitWriteAccepted retries a write through host via until one succeeds.
func (tb *testbed) waitWriteAccepted(ctx context.Context, via int, name string) error {
	var tries atomic.Int64
	return poll(ctx, 10*time.Millisecond, func() error {
		// A request forwarded to the dead leader may hang, so give up early and retry.
		attemptCtx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := tb.createService(attemptCtx, via, fmt.Sprintf("%s-%d", name, tries.Add(1)), 0)
		return err
	})
}

// measureMembership measures the latency of `swarm init`, and of `swarm join` as a manager and as a worker.
func measureMembership(ctx context.Context, tb *testbed, r *Report, _ int) error {
	for _, c := range tb.clients {
		if _, err := c.SwarmLeave(ctx, client.SwarmLeaveOptions{Force: true}); err != nil {
			return err
		}
	}

	first := tb.host(1).Addr
	begin := time.Now()
	if _, err := tb.clients[0].SwarmInit(ctx, client.SwarmInitOptions{
		AdvertiseAddr: first,
		ListenAddr:    "0.0.0.0:2377",
	}); err != nil {
		return err
	}

	r.record("swarm init", "s", time.Since(begin).Seconds())
	sw, err := tb.clients[0].SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil {
		return err
	}

	joiners := map[int]struct{ role, token string }{
		2: {"manager", sw.Swarm.JoinTokens.Manager},
		3: {"worker", sw.Swarm.JoinTokens.Worker},
	}
	for n, joiner := range joiners {
		begin := time.Now()
		o := client.SwarmJoinOptions{
			JoinToken:   joiner.token,
			RemoteAddrs: []string{first + ":2377"},
			ListenAddr:  "0.0.0.0:2377",
		}
		if _, err := tb.clients[n-1].SwarmJoin(ctx, o); err != nil {
			return err
		}

		r.record("swarm join as a "+joiner.role, "s", time.Since(begin).Seconds())
	}

	return nil
}
