// Package clock is the planner that corrects the times that were written while the leader's clock was far ahead.
//
// Left alone, they would hold up restarts, updates, schedules and alerts until that false date. The time of an event
// becomes now, and a deadline becomes the latest that could be set now. The store itself corrects CreatedAt and
// UpdatedAt. Dates from outside, such as a certificate's expiry, and what nodes report of their volumes are left alone.
package clock

import (
	"cmp"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

const (
	// longestBackoff bounds the delay before a certificate is ordered again, and an invitation's lifetime.
	longestBackoff = 24 * time.Hour
	// longestNoticeDelay bounds the delay before a notice is sent again.
	longestNoticeDelay = 30 * time.Minute
)

// Planner corrects times in records of any kind. It has one key, which is planned by each new leader and whenever
// swarm time is set back.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "clock" }

// Keys returns no key.
func (Planner) Keys(*store.Snapshot, store.Event) []reconcile.Key { return nil }

// AllKeys returns the one key.
func (Planner) AllKeys(*store.Snapshot) []reconcile.Key { return []reconcile.Key{"all"} }

// Plan rewrites every record that has a false time.
func (Planner) Plan(snap *store.Snapshot, _ reconcile.Key, env reconcile.Env) reconcile.Plan {
	c := &corrector{snap: snap, now: env.Now}
	correctAll(c, c.correctTask)
	correctAll(c, c.correctService)
	correctAll(c, c.correctVolume)
	correctAll(c, func(n *cluster.Node) {
		c.event(&n.Stop.At)
		c.deadline(&n.MaintenanceUntil, cluster.MaxMaintenance)
	})
	correctAll(c, func(s *cluster.Secret) { c.event(&s.UnusedAt) })
	correctAll(c, func(s *cluster.Config) { c.event(&s.UnusedAt) })
	correctAll(c, func(i *cluster.Image) { c.event(&i.UnusedAt) })
	correctAll(c, func(a *cluster.Alert) { c.event(&a.Since, &a.FiredAt, &a.EndedAt, &a.ClearedAt, &a.RepeatedAt) })
	correctAll(c, func(r *cluster.Receiver) { c.event(&r.Delivery.SentAt) })
	correctAll(c, func(n *cluster.Notice) { c.retry(&n.RetryAt, longestNoticeDelay) })
	correctAll(c, func(s *cluster.Silence) { c.deadline(&s.Until, s.Spec.For) })
	correctAll(c, func(f *cluster.Follow) { c.event(&f.Status.UnreachableSince) })
	correctAll(c, func(s *cluster.Stack) {
		r := cmp.Or(s.Rollout, &cluster.Rollout{})
		c.event(&r.StartedAt, &cmp.Or(r.Checkpoint, &cluster.CheckpointStage{}).AskedAt)
		check := cmp.Or(r.WriteCheck, &cluster.WriteCheck{})
		c.event(&check.AskedAt, &check.StoppingAt)
	})
	correctAll(c, func(o *cluster.Operation) { c.event(&o.MovedAt, &o.EndedAt) })
	correctAll(c, c.correctSession)
	correctAll(c, func(a *cluster.Account) {
		c.deadline(&a.InvitedUntil, longestBackoff)
		c.deadline(&a.ExpiresAt, cluster.MaxTokenLifetime)
	})
	correctAll(c, func(cert *cluster.Certificate) { c.retry(&cert.RetryAt, longestBackoff) })
	correctAll(c, func(a *cluster.Authority) {
		if a.Next != nil {
			c.event(&a.Next.Began)
		}
		for i := range a.OneTimeTokens {
			c.deadline(&a.OneTimeTokens[i].ExpiresAt, cluster.MaxJoinTokenLifetime)
		}
	})

	if len(c.groups) == 0 {
		return reconcile.Plan{}
	}
	return reconcile.Plan{Groups: c.groups, ReplanAll: true}
}

// corrector accumulates the plan.
type corrector struct {
	snap   *store.Snapshot
	now    time.Time
	groups []store.Group

	found   bool // the current record has a false time
	writing bool // it is a copy, and may be changed
}

// correctAll shows each record of a kind to correct, and a copy of it again if it has a false time.
func correctAll[T cluster.Object](c *corrector, correct func(T)) {
	for old := range store.List[T](c.snap) {
		c.found, c.writing = false, false
		correct(old)
		if !c.found {
			continue
		}

		record := old.Clone().(T)
		c.writing = true
		correct(record)
		c.groups = append(c.groups, store.Group{
			Why:     "the clock was set back",
			Changes: []store.Change{store.PutBoth(record)},
		})
	}
}

// replace sets t to the given time if it is clearly later than limit.
func (c *corrector) replace(t *time.Time, limit, with time.Time) {
	if t == nil || t.Sub(limit) <= store.MaxLead {
		return
	}

	c.found = true
	if c.writing {
		*t = with
	}
}

// event corrects the times of things that have happened.
func (c *corrector) event(times ...*time.Time) {
	for _, t := range times {
		c.replace(t, c.now, c.now)
	}
}

// deadline corrects a time that is never set further ahead than longest.
func (c *corrector) deadline(t *time.Time, longest time.Duration) {
	c.replace(t, c.now.Add(longest), c.now.Add(longest))
}

// retry makes an attempt due that is further ahead than its longest delay.
func (c *corrector) retry(t *time.Time, longest time.Duration) {
	c.replace(t, c.now.Add(longest), c.now)
}

func (c *corrector) correctSession(s *cluster.Session) {
	longest := cluster.SessionLifetime
	if s.IsToken() {
		longest = cluster.MaxTokenLifetime
	}
	c.deadline(&s.EndsAt, longest)
}

func (c *corrector) correctTask(t *cluster.Task) {
	var delay time.Duration
	if p := t.Spec.RestartPolicy; p != nil && p.Delay != nil && t.DesiredState == swarm.TaskStateReady {
		delay = *p.Delay
	}

	c.deadline(&t.StartAt, delay)
	c.event(&t.RunningAt, &t.EndedAt, &t.Status.Timestamp)
}

func (c *corrector) correctService(s *cluster.Service) {
	if u := s.UpdateStatus; u != nil {
		c.event(u.StartedAt, u.CompletedAt)
	}
	if job := s.JobStatus; job != nil {
		c.event(&job.LastExecution)
	}
	if state := s.Sleep; state != nil {
		c.event(&state.Since, &state.WantedAt, &state.UsedUntil)
	}

	if scale := s.Scale; scale != nil {
		c.event(&scale.ChangedAt)
		for i := range scale.Wanted {
			c.event(&scale.Wanted[i].At)
		}
		for i := range scale.Decisions {
			c.event(&scale.Decisions[i].At)
		}
	}

	if status := s.Schedule; status != nil {
		since := status.Since
		c.event(&status.Since)
		if !since.Equal(status.Since) {
			status.Schedule = "" // makes package schedule begin anew
			status.Next = time.Time{}
		}
		for i := range status.Runs {
			c.event(&status.Runs[i].Scheduled, &status.Runs[i].StartedAt, &status.Runs[i].EndedAt)
		}
	}
}

func (c *corrector) correctVolume(v *cluster.Volume) {
	c.event(&v.UsedAt, &v.LostAt)
	for _, move := range []*cluster.VolumeMove{v.Moving, v.LastMove} {
		if move != nil {
			c.event(&move.Since)
		}
	}
	for i := range v.Checkpoints {
		c.event(&v.Checkpoints[i].AskedAt)
	}
	for i := range v.DeletedCheckpoints {
		c.event(&v.DeletedCheckpoints[i].AskedAt)
	}
	for i := range v.Former {
		c.event(&v.Former[i].StoppedAt)
	}
}
