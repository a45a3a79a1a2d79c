package stack

import (
	"context"
	"maps"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/timespec"
)

// WithObserver lets the controller say when a stack was last used. observe returns nil on a follower.
func (c *Controller) WithObserver(observe func() reconcile.Observed) *Controller {
	c.observe = observe
	return c
}

// StackSleep returns whether a stack is asleep, or why it is not.
func (c *Controller) StackSleep(ctx context.Context, name string) (*shoalapi.StackSleep, error) {
	m, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	if !visible.To(ctx).SeesStack(name) || len(snap.StackServices(name)) == 0 {
		return nil, apierr.NotFound("stack", name)
	}

	return new(idle.Describe(snap, name, c.findObserved(), m.Store.Now())), nil
}

// findObserved returns the nodes' reports, or nil on a follower.
func (c *Controller) findObserved() reconcile.Observed {
	if c.observe == nil {
		return nil
	}
	return c.observe()
}

// PutStackToSleep lets a stack fall asleep now. A request that arrives meanwhile keeps it awake.
func (c *Controller) PutStackToSleep(ctx context.Context, name string) error {
	return c.changeSleep(ctx, name, "sleep", func(snap *store.Snapshot, now time.Time) ([]store.Change, error) {
		return idle.PutToSleep(snap, name, c.findObserved(), now)
	})
}

// WakeStack lets a stack wake. With isForced it does not wait for memory, which may take other stacks down and so
// requires the admin role.
func (c *Controller) WakeStack(ctx context.Context, name string, isForced bool) error {
	if isForced {
		if err := roles.Require(ctx, roles.Administer, ""); err != nil {
			return err
		}
	}

	return c.changeSleep(ctx, name, "wake", func(snap *store.Snapshot, now time.Time) ([]store.Change, error) {
		return idle.Wake(snap, name, isForced, now), nil
	})
}

// changeSleep writes the changes of a command, and its entry in the audit log.
func (c *Controller) changeSleep(
	ctx context.Context,
	name, action string,
	plan func(*store.Snapshot, time.Time) ([]store.Change, error),
) error {
	m, err := c.control.ManagerFor(ctx, roles.Deploy, name)
	if err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		if len(tx.StackServices(name)) == 0 {
			return apierr.NotFound("stack", name)
		}

		changes, err := plan(tx.Snapshot, m.Store.Now())
		if err != nil || len(changes) == 0 {
			return err
		}

		for _, change := range changes {
			tx.Write(change)
		}
		audit.WriteForStack(ctx, tx, name, action, "")
		return nil
	})
}

// checkSleep refuses a deploy whose stack has the label for sleep, and could not be woken. A rollback is never refused
// for that: its stack merely stays awake. snap has all of the submission, and before has none of it.
func checkSleep(before, snap *store.Snapshot, sub *submission) error {
	specs, hasSleeper := control.StackSpecs(snap, sub.stack), false
	for spec := range maps.Values(sub.specs()) {
		hasSleeper = hasSleeper || cluster.MaySleep(&spec)
	}
	if !hasSleeper || !sub.cause.IsDeploy() {
		return nil
	}

	if obstacle := idle.FindObstacle(specs); obstacle != "" {
		return apierr.Refusal("stack %s cannot have the label %s: %s", sub.stack, cluster.LabelSleepAfter, obstacle)
	}

	hasSlept := slices.ContainsFunc(before.StackServices(sub.stack), func(s *cluster.Service) bool {
		return cluster.MaySleep(&s.Spec)
	})
	if !hasSlept && before.Preview(sub.stack) == nil {
		sub.report(check.SleepSetting,
			"while stack %s sleeps, its programs' own timers do not run: make scheduled jobs of those that must",
			sub.stack)
	}
	if before.Preview(sub.stack) == nil {
		warnOfWaking(before, sub)
	}
	return nil
}

// maxCoveredStop is the longest stop after which a service still has a visitor's usual time for its start.
const maxCoveredStop = sleep.MaxWakeTime - 30*time.Second

// warnOfWaking says what can fail the request that wakes a stack. It speaks of each service once, when that service
// gets the label.
func warnOfWaking(before *store.Snapshot, sub *submission) {
	var unchecked []string
	specs := sub.specs()
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		spec := specs[name]
		old, existed := before.ServiceByName(name)
		c := spec.TaskTemplate.ContainerSpec
		if !cluster.MaySleep(&spec) || (existed && cluster.MaySleep(&old.Spec)) || c == nil {
			continue
		}

		if c.Healthcheck == nil {
			unchecked = append(unchecked, name)
		}
		if c.StopGracePeriod != nil && *c.StopGracePeriod > maxCoveredStop {
			sub.report(check.SleepSetting,
				"a request that arrives while %s falls asleep fails if the stop takes over %s: "+
					"let its program exit on SIGTERM, or lower stop_grace_period",
				name, timespec.Format(maxCoveredStop))
		}
	}

	if len(unchecked) > 0 {
		sub.report(check.SleepSetting,
			"the file has no health check for %s, so on waking Shoal can only wait for listening ports: "+
				"add a healthcheck to a service that listens before it is ready, as Redis does while it loads",
			text.ListSome(unchecked, 4))
	}
}

// describeSleep returns [shoalapi.Stack.Sleep].
func describeSleep(snap *store.Snapshot, name string, now time.Time) *shoalapi.StackSleep {
	if described := idle.Describe(snap, name, nil, now); len(described.Services) > 0 {
		return &described
	}
	return nil
}
