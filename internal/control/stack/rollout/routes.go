package rollout

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/stack/readiness"
)

// findBrokenRoute returns the failure of a service whose route has stopped answering in this rollout, or nil.
func (v *View) findBrokenRoute() *Failure {
	for _, check := range v.rollout.RouteChecks {
		name, tasks := check.Service, v.tasksOf(check.Service)
		c := v.changes[name]
		isDue := v.rollout.Recheck != nil || (c != nil && c.Progress != cluster.ChangeWaits)

		i := slices.IndexFunc(tasks, readiness.FailsItsRoute)
		if i < 0 || !isDue || len(check.After) == 0 {
			continue
		}

		// A page may fail until its database is up, or until a job has made its tables.
		doneAt, areDone := v.findJobsDoneAt()
		areDone = areDone && v.hasPassed(doneAt.Add(cluster.RestTime))
		if !areDone || !v.hadTimeToStart(v.services[name], cluster.RestTime) {
			continue
		}

		if c == nil {
			return v.Fail(name, brokenByOthers+tasks[i].Finding.Message)
		}
		return v.Fail(name, tasks[i].Finding.Message)
	}
	return nil
}

// hasBrokenRunningRoute reports whether a task that was ready fails its route. Any change may be the cause, such as the
// program behind a proxy, so none is known to work.
func (v *View) hasBrokenRunningRoute() bool {
	isBroken := func(t *cluster.Task) bool { return readiness.FailsItsRoute(t) && !t.RunningAt.IsZero() }
	return slices.ContainsFunc(v.rollout.RouteChecks, func(check *cluster.RouteCheck) bool {
		return slices.ContainsFunc(v.tasksOf(check.Service), isBroken)
	})
}

// listRechecked names the services that must show once more that they work when all changes are done.
func (v *View) listRechecked() []string {
	names := slices.Clone(v.rollout.Healthy)
	for _, check := range v.rollout.RouteChecks {
		c := v.changes[check.Service]
		if c == nil || len(check.After) == 0 {
			continue
		}

		// New tasks have answered already, but a later change may have broken them.
		if len(v.rollout.Changes) > 1 || !readiness.ReplacesTasks(c) {
			names = append(names, c.Name)
		}
	}
	return names
}
