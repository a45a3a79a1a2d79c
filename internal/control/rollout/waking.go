package rollout

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
)

// maxWaitForMemory is how long a rollout waits for memory to wake the old programs, before it goes on without them.
const maxWaitForMemory = 30 * time.Second

// judgeWaking notes why a dormant stack does not wake. If the wake is refused, the rollout changes the services while
// they sleep, since the new programs may be the smaller ones. See ADR 143.
func (v *View) judgeWaking() {
	hasBegun := false
	for _, name := range slices.Sorted(maps.Keys(v.services)) {
		if in := intent.Of(v.snap, v.services[name], v.now); in.Reason.IsAboutSleep() {
			v.wakeTrouble = cmp.Or(v.wakeTrouble, in.Trouble)
			hasBegun = hasBegun || !in.Until.IsZero() // a wait for memory has no deadline
		}
	}

	isRefused := v.wakeTrouble != "" && !hasBegun
	if isRefused && !slices.ContainsFunc(v.rollout.Changes, v.needsStackAwake) {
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
