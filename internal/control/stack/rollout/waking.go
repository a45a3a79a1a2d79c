package rollout

import (
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
)

// maxWaitForMemory is how long a rollout waits for memory to wake the old programs, before it goes on without them.
const maxWaitForMemory = 30 * time.Second

// judgeWaking lets the rollout change the services while they sleep if their wake is refused, since the new programs
// may be the smaller ones.
func (v *View) judgeWaking() {
	hasFailed, hasBegun := false, false
	for _, s := range v.services {
		if in := intent.Of(v.snap, s, v.now); in.Reason.IsAboutSleep() {
			hasFailed = hasFailed || in.Trouble != ""
			hasBegun = hasBegun || !in.Until.IsZero() // a wait for memory has no deadline
		}
	}

	if hasFailed && !hasBegun && !slices.ContainsFunc(v.rollout.Changes, v.needsStackAwake) {
		v.isDormant = !v.hasPassed(v.rollout.StartedAt.Add(maxWaitForMemory))
	}
}

// needsStackAwake reports whether a change starts a program at once, such as a migration, which would find no database.
func (v *View) needsStackAwake(c *cluster.ServiceChange) bool {
	if c.Spec == nil {
		return false
	}

	changed := &cluster.Service{}
	changed.Spec = *c.Spec
	s := v.services[c.Name]
	return s == nil || !intent.Order(v.snap, s).IsAboutSleep() || len(changed.PreStartHooks()) > 0
}
