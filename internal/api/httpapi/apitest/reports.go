package apitest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/monitor/tasklog"
)

// FaultyService names a service whose presence injects faults: backups break off, a manager is unreachable, a node
// sends no logs and the network check fails.
const FaultyService = "torn"

// past is the time of whatever a stub reports as having happened: 2023-11-14T22:13:20Z.
var past = time.Unix(1700000000, 0).UTC()

// Health reports one healthy manager. The service [FaultyService] adds an unreachable one, and a service named
// "lonely" causes a loss of quorum.
func (s *Swarm) Health(ctx context.Context) (*shoalapi.SwarmHealth, error) {
	snap, err := s.Control.Snapshot(ctx)
	if err != nil {
		return nil, err
	}

	h := &shoalapi.SwarmHealth{
		Status:    shoalapi.StatusOK,
		Reasons:   []string{},
		Leader:    NodeID,
		Epoch:     1,
		Voters:    1,
		Quorum:    1,
		Reachable: 1,
		Managers: []shoalapi.ManagerHealth{{
			ID:                  NodeID,
			Hostname:            "node1",
			Addr:                "198.51.100.1:2377",
			Voter:               true,
			Leader:              true,
			Reachable:           true,
			CertificateNotAfter: time.Now().Add(time.Hour * 24 * 90),
			DiskFree:            30e9,
			DiskTotal:           40e9,
		}},
	}
	lose := func(status string, n int, why string) {
		h.Status = status
		h.Reasons = append(h.Reasons, why)
		h.Voters += n
		h.Quorum = 2
		for i := range n {
			h.Managers = append(h.Managers, shoalapi.ManagerHealth{
				ID:          fmt.Sprintf("lost%d", i),
				Addr:        "198.51.100.9:2377",
				Voter:       true,
				LastContact: -1,
			})
		}
	}
	if _, ok := snap.ServiceByName(FaultyService); ok {
		lose(shoalapi.StatusDegraded, 1, "manager lost0 at 198.51.100.9:2377 cannot be reached")
	}

	if _, ok := snap.ServiceByName("lonely"); ok {
		lose(shoalapi.StatusNoQuorum, 2, "1 of 3 managers can be reached and 2 are needed: changes are refused")
		h.Leader = ""
	}

	return h, nil
}

// Ports reports no port, since the stand-in has no nodes to ask.
func (s *Swarm) Ports(context.Context) (*shoalapi.Ports, error) { return &shoalapi.Ports{}, nil }

// CheckNetworks reports a network named "shop", which has differences only if the service [FaultyService] exists.
func (s *Swarm) CheckNetworks(ctx context.Context, ref string) (*shoalapi.NetworkCheck, error) {
	snap, err := s.Control.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	if ref != "" && ref != "shop" {
		return nil, errdefs.ErrNotFound.WithMessage("network " + ref + " not found")
	}

	result := shoalapi.NetworkOnNode{
		ID:          "shopid",
		Name:        "shop",
		NodeID:      NodeID,
		Hostname:    "node1",
		Differences: []string{},
	}
	out := &shoalapi.NetworkCheck{Networks: []shoalapi.NetworkOnNode{result}}
	if _, ok := snap.ServiceByName(FaultyService); ok {
		out.Networks[0].Differences = []string{"route to 10.0.1.3"}
		out.Silent = []shoalapi.UncheckedNode{{
			NodeID:   "node2id",
			Hostname: "node2",
			Why:      "it has no connection to a manager",
		}}
	}

	return out, nil
}

// Rebalance implements [httpapi.Scheduler].
func (s *Swarm) Rebalance(ctx context.Context, ref string) error {
	return s.Control.RebalanceService(ctx, ref)
}

// CanaryProgress implements [httpapi.Scheduler].
func (s *Swarm) CanaryProgress(ctx context.Context, ref string) (*cluster.CanaryProgress, error) {
	return s.Control.CanaryProgress(ctx, ref)
}

// Explain returns a fixed explanation: one task on node1, some pending, some failed, and node2 out of memory. A
// rebalance ends once it has been reported.
func (s *Swarm) Explain(ctx context.Context, ref string) (*cluster.Explanation, error) {
	svc, err := s.changeService(ctx, ref, func(svc *cluster.Service) { svc.Rebalancing = false })
	if err != nil {
		return nil, err
	}

	return &cluster.Explanation{
		ServiceID:   svc.ID,
		ServiceName: svc.Spec.Name,
		Rebalancing: svc.Rebalancing,
		Nodes: []cluster.NodeVerdict{
			{
				ID:       NodeID,
				Hostname: "node1",
				Rank:     1,
				Score: cluster.NodeScore{
					Own:      1,
					Tasks:    3,
					Failures: 5,
					Avoided:  true,
					Spread:   []cluster.SpreadGroup{{Label: "node.labels.zone", Value: "a", Tasks: 1}},
				},
			},
			{
				ID:       "node2id",
				Hostname: "node2",
				Filter:   "resources",
				Refusal:  "memory: 8GiB asked, 2GiB free",
			},
		},
		Waiting: []cluster.WaitingTasks{{
			Reason: "no suitable node (insufficient resources on 1 node)",
			Tasks:  []string{"task1id", "task2id"},
		}},
		Failures: []cluster.TaskFailures{{
			NodeID:   NodeID,
			Hostname: "node1",
			State:    "failed",
			Err:      "task: non-zero exit (3)",
			ExitCode: 3,
			Count:    5,
			Last:     time.Now().Add(-2 * time.Minute),
			LastTask: "task0id",
		}},
	}, nil
}

// Autoscale reports that a service with autoscaling labels was scaled from 1 to 3 replicas.
func (s *Swarm) Autoscale(ctx context.Context, ref string) (*shoalapi.ServiceScale, error) {
	found, err := s.Control.Service(ctx, ref, false)
	if err != nil {
		return nil, err
	}

	svc := &cluster.Service{Service: *found}
	svc.Scale = &cluster.ScaleStatus{Replicas: 1, Wanted: []cluster.ScalePoint{{At: past, Replicas: 3}}}
	svc.Scale.SetReplicas(3, past, "cpu 150% of 50%: 3 wanted")
	out, err := control.ScaleOf(svc)
	if err != nil {
		return nil, err
	}

	out.Why = "cpu 50% of 50%: 3 wanted"
	return out, nil
}

// RecordRun writes what the planner of schedules would: that a job's first run took a minute, and that the next is due
// an hour after it began.
func (s *Swarm) RecordRun(ref string) error {
	_, err := s.changeService(context.Background(), ref, func(svc *cluster.Service) {
		schedule, err := cluster.ScheduleOf(&svc.Spec)
		must(err)

		svc.JobStatus.JobIteration.Index = 1
		svc.Schedule = &cluster.ScheduleStatus{Schedule: schedule.String(), Next: past.Add(time.Hour)}
		svc.Schedule.Runs = []cluster.JobRun{{
			Run:       1,
			Scheduled: past,
			StartedAt: past,
			EndedAt:   past.Add(time.Minute),
			Result:    cluster.RunComplete,
		}}
	})
	return err
}

// changeService changes the state part of a service, and returns the record as it was.
func (s *Swarm) changeService(
	ctx context.Context,
	ref string,
	change func(*cluster.Service),
) (old *cluster.Service, err error) {
	found, err := s.Control.Service(ctx, ref, false)
	if err != nil {
		return nil, err
	}

	_, err = s.Store.Update(ctx, func(tx *store.Tx) error {
		old, _ = store.Get[*cluster.Service](tx.Snapshot, found.ID)
		svc := old.Clone().(*cluster.Service)
		change(svc)
		tx.Write(store.PutState(svc))
		return nil
	})
	return old, err
}

// TaskLogs sends two lines for each of the target's tasks, or three with Follow.
func (s *Swarm) TaskLogs(
	ctx context.Context,
	target tasklog.LogTarget,
	o engine.LogOptions,
	open func(tty bool),
	emit func(tasklog.TaskLine) error,
) error {
	feed, err := s.Control.Feed(ctx, target)
	if err != nil {
		return err
	}
	defer feed.Close()

	tasks, _, err := feed.Next(ctx)
	if err != nil {
		return err
	}

	open(feed.TTY())
	for _, t := range tasks {
		for _, line := range logOf(t, o) {
			err := emit(tasklog.TaskLine{
				LogLine:   line,
				NodeID:    t.NodeID,
				ServiceID: t.ServiceID,
				TaskID:    t.ID,
			})
			if err != nil {
				return err
			}
		}

		if t.ServiceName == FaultyService {
			return errors.New("the log of node2 is missing")
		}
	}

	return nil
}

func logOf(t *cluster.Task, o engine.LogOptions) []engine.LogLine {
	lines := []engine.LogLine{
		{Stream: "stdout", Time: past, Line: []byte("hello from " + t.ServiceName + "\n")},
		{Stream: "stderr", Time: past.Add(1), Line: []byte("a complaint\n")},
	}
	if o.Follow {
		lines = append(lines, engine.LogLine{Stream: "stdout", Time: past.Add(2), Line: []byte("and more\n")})
	}

	if o.Tail >= 0 {
		lines = lines[max(0, len(lines)-o.Tail):]
	}

	return slices.DeleteFunc(lines, func(l engine.LogLine) bool {
		return l.Stream == "stdout" && !o.Stdout || l.Stream == "stderr" && !o.Stderr || l.Time.Before(o.Since)
	})
}
