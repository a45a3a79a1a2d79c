package placement

import (
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// dependencyCache knows which services wait for others, during one plan.
type dependencyCache struct {
	snap    *store.Snapshot
	reasons map[string]string // by service
}

// waitReason says what the task's service waits for; "" is nothing.
func (c *dependencyCache) waitReason(t *cluster.Task) string {
	reason, ok := c.reasons[t.ServiceID]
	if ok {
		return reason
	}

	if s, exists := store.Get[*cluster.Service](c.snap, t.ServiceID); exists {
		var parts []string
		for _, d := range s.Unmet() {
			target, ok := c.snap.DependedOn(s, d)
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

// dependenciesChanged says whether an event changes what a service waits for.
func dependenciesChanged(e store.Event) bool {
	old, _ := e.Old.(*cluster.Service)
	s, _ := e.New.(*cluster.Service)
	return old != nil && s != nil && len(old.Unmet()) != len(s.Unmet())
}
