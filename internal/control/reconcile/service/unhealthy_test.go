package service_test

import (
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

func TestTheRestartPolicyDoesNotCountAStopForTheHealthCheck(t *testing.T) {
	never := swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	twice := swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionOnFailure, MaxAttempts: new(uint64(2))}
	twiceAnHour := twice
	twiceAnHour.Window = new(time.Hour)

	for name, c := range map[string]struct {
		policy swarm.RestartPolicy
		// ends has a letter for each task: it turns [u]nhealthy, is [n]ever healthy, or [c]rashes. Only the last task
		// gets no replacement.
		ends                   string
		isSwarmMode, isAwaited bool
	}{
		"no":                        {policy: never, ends: "uuuc"},
		"no, in a long outage":      {policy: never, ends: "unnnnnnc"},
		"no, and never healthy":     {policy: never, ends: "n"},
		"no, in the mode swarm":     {policy: never, ends: "u", isSwarmMode: true},
		"a migration":               {policy: never, ends: "u", isAwaited: true},
		"a limit":                   {policy: twice, ends: "uuuuccc"},
		"a limit, in a long outage": {policy: twice, ends: "unnnnnnccc"},
		"a limit that is used up":   {policy: twice, ends: "ccuccc"},
		"a limit, never healthy":    {policy: twice, ends: "nnn"},
		"a limit in the mode swarm": {policy: twice, ends: "uuu", isSwarmMode: true},
		"a limit within a window":   {policy: twiceAnHour, ends: "uuuuccc"},
	} {
		t.Run(name, func(t *testing.T) {
			s := plantest.New(t)
			s.Node("n1")
			s.Service("web", 1, func(v *cluster.Service) {
				v.Spec.TaskTemplate.RestartPolicy = &c.policy
				v.Spec.TaskTemplate.RestartPolicy.Delay = new(time.Duration)
				v.Spec.Labels = map[string]string{cluster.LabelStack: "shop", cluster.LabelCompatMode: "compose"}
				if c.isSwarmMode {
					delete(v.Spec.Labels, cluster.LabelCompatMode)
				}
			})
			if c.isAwaited {
				s.Service("app", 0, func(v *cluster.Service) {
					v.Spec.Labels = map[string]string{
						cluster.LabelStack: "shop",
						"shoal.depends-on": "web:" + string(cluster.ServiceCompleted),
					}
				})
			}

			s.Settle(service.Planner{})
			for i, end := range c.ends {
				endTask(s, end)
				got, want := slices.ContainsFunc(s.Tasks("web"), (*cluster.Task).WantsToRun), i < len(c.ends)-1
				if got != want {
					t.Fatalf("a replacement after %q: got %t, want %t", c.ends[:i+1], got, want)
				}
			}
		})
	}
}

// endTask lets the task of web fail as the letter says, plans, and keeps a history of three tasks.
func endTask(s *plantest.Swarm, end rune) {
	s.Helper()
	s.Now = s.Now.Add(time.Minute)
	tasks := s.Tasks("web")
	slices.SortFunc(tasks, func(a, b *cluster.Task) int { return b.CreatedAt.Compare(a.CreatedAt) })

	plantest.Change(s, tasks[0].ID, func(t *cluster.Task) {
		t.NodeID, t.Status.State, t.Status.Err = "n1", swarm.TaskStateFailed, "task: non-zero exit (1)"
		if end != 'c' {
			t.Status.Err += ": dockerexec: unhealthy container"
		}
		if end != 'n' {
			t.RunningAt = t.CreatedAt
		}
	})

	for _, old := range tasks[min(len(tasks), 3):] {
		remove := func(tx *store.Tx) error { tx.Write(store.Delete(old)); return nil }
		if _, err := s.Store.Update(s.Context(), remove); err != nil {
			s.Fatal(err)
		}
	}
	s.Settle(service.Planner{})
}
