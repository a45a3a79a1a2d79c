package placement

import (
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
)

// dependencyCache caches the unmet dependencies of services during one plan.
type dependencyCache struct {
	snap    *store.Snapshot
	reasons map[string]string // by service ID
}

// waitReason describes the unmet dependencies of the task's service, or returns "" if there are none.
func (c *dependencyCache) waitReason(t *cluster.Task) string {
	// A job or a command may have one try, and must not meet a database that is still starting.
	if (t.JobIteration != nil || t.IsOneOff()) && c.isStackAsleep(t.Labels[cluster.LabelStack]) {
		return "waits for its stack to wake"
	}

	reason, ok := c.reasons[t.ServiceID]
	if ok {
		return reason
	}

	if s, exists := store.Get[*cluster.Service](c.snap, t.ServiceID); exists {
		var parts []string
		for _, d := range s.UnmetDependencies() {
			target, ok := c.snap.ResolveDependency(s, d)
			if !ok {
				parts = append(parts, d.Service+" (there is no such service)")
				continue
			}

			d.Service = target.Spec.Name
			parts = append(parts, d.String())
		}

		if len(parts) > 0 {
			reason = "waits for " + strings.Join(parts, ", ")
		}
	}

	if c.reasons == nil {
		c.reasons = map[string]string{}
	}

	c.reasons[t.ServiceID] = reason
	return reason
}

// isStackAsleep reports whether services of a stack are falling asleep, asleep or waking.
func (c *dependencyCache) isStackAsleep(stack string) bool {
	for s := range c.snap.Sleepers() {
		if s.Spec.Labels[cluster.LabelStack] == stack && intent.OfSleep(s).IsAboutSleep() {
			return true
		}
	}
	return false
}

// dependenciesChanged reports whether an event changes how many unmet dependencies a service has, or ends its sleep.
func dependenciesChanged(e store.Event) bool {
	old, _ := e.Old.(*cluster.Service)
	s, _ := e.New.(*cluster.Service)
	if old == nil {
		return false
	}

	hasWoken := intent.OfSleep(old).IsAboutSleep() && (s == nil || !intent.OfSleep(s).IsAboutSleep())
	return hasWoken || (s != nil && len(old.UnmetDependencies()) != len(s.UnmetDependencies()))
}
