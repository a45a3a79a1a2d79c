package swarm

import (
	"regexp"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

var stoppingLine = regexp.MustCompile(`(?m)^Stopping (\S+)$`)

// checkStops checks that what a person has stopped stays stopped, and that `compose start` brings all of it back.
func (u *stackUser) checkStops(v verdict) {
	mayStart := func(in *invocation) bool {
		return in.isDeploy() || in.restoresStack() ||
			in.is("compose start", "compose restart", "compose run", "service", "stack sync", "stack follow")
	}

	for i, in := range v.clients {
		if !in.is("compose stop", "compose kill") || in.err != nil || in.has("--dry-run") ||
			slices.ContainsFunc(v.clients[i+1:], mayStart) {
			continue
		}

		for _, match := range stoppingLine.FindAllStringSubmatch(in.printed(), -1) {
			if n := v.after.live[field{match[1], pathReplicas}]; n != "0" && n != "" {
				u.reportf(ruleStop, "%s was stopped and nobody has started it, but it has %s replicas", match[1], n)
			}
		}
	}

	if v.hasSucceeded() && v.command.is("compose start") && v.command.args[len(v.command.args)-1] == "start" {
		u.checkStartedReplicas(v)
	}
	u.noteStoppedServices()
}

// checkStartedReplicas checks the services that a start of the whole stack has found stopped.
func (u *stackUser) checkStartedReplicas(v verdict) {
	for f, had := range v.state.live {
		want := v.state.lastLiveSpecs[f]
		if f.path != pathReplicas || had != "0" || want == "" || f.service == "migrate" {
			continue
		}

		// Other revisions that have not gone live may have reached the service.
		isDetermined := v.state.isLive() || (v.state.latest.WentBack && len(v.state.latest.Stayed) == 0)
		if got := v.after.live[f]; isDetermined && got != want {
			u.reportf(ruleStop, "after the start, %s has %s replicas, want %s", f.service, got, want)
		}
	}
}

// noteStoppedServices notes whose next task must have the current template. After a failed hook, that is not due.
func (o *stackOracle) noteStoppedServices() {
	for _, s := range o.world.snapshot().StackServices(stackName) {
		hasFailedHook := s.HookWait != nil && s.HookWait.Failed
		if s.Spec.Mode.Replicated != nil && s.Replicas() == 0 && !hasFailedHook {
			o.stopped.Store(s.ID, true)
		}
	}
}

// checkStartAfterStop checks that the first task after a stop has its service's current template.
func (o *stackOracle) checkStartAfterStop(p *appProcess) {
	snap := o.world.snapshot()
	task, ok := store.Get[*cluster.Task](snap, p.taskID)
	if !ok {
		return
	}

	s, exists := store.Get[*cluster.Service](snap, task.ServiceID)
	_, wasStopped := o.stopped.LoadAndDelete(task.ServiceID)
	if exists && wasStopped && !s.AwaitsPromotion() && task.WantsToRun() && !task.MatchesService(s) {
		o.reportf(ruleStop, "%s starts with the template from before the stop", p.task)
	}
}
