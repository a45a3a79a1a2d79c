package rollout

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// findStop returns the failure of a rollout that needs a service which a user has stopped meanwhile, or nil. Going on
// would start the service again, or call a revision live that does not run.
func (v *View) findStop() *Failure {
	for _, name := range slices.Sorted(maps.Keys(v.services)) {
		if !v.services[name].WasStoppedDuring(v.rollout) || !v.needs(name) {
			continue
		}

		reason := "service " + name + " was stopped by another command"
		switch restore := v.rollout.Restore; {
		case restore == nil:
		case restore.HasSwapped():
			reason += ", after the data had been restored"
		default:
			reason += ", before any data was replaced"
		}

		// The failure names no service. That lets the rollout take the new template back from this service too, if only
		// its hooks or canaries have run it.
		return &Failure{State: cluster.RevisionSuperseded, Reason: reason}
	}
	return nil
}

// judgeAfterStop delays the failure of a stop until the updates that are under way have ended, and returns the failure
// of one of them instead. Otherwise the stop of a worker would leave a crashing site without its automatic rollback.
func (v *View) judgeAfterStop(stop *Failure) *Failure {
	if !v.isStaged() || !v.hasFallback {
		return stop
	}

	for _, c := range v.rollout.Changes {
		isUpdate := c.Spec != nil && c.Before != nil && !c.IsAwaited && c.Progress == cluster.ChangeMade
		if !isUpdate || v.hasFinished(c) || v.isAffectedByStop(c.Name) {
			continue
		}

		if t := cmp.Or(v.findFailure(c), v.findUnreachableTask(c)); t != nil {
			return v.addOverlapHint(t)
		}
		stop = nil
	}
	return stop
}

// isAffectedByStop reports whether a user has stopped a service or one of its dependencies during the rollout. Its
// failure then says nothing about the revision.
func (v *View) isAffectedByStop(name string) bool {
	return slices.ContainsFunc(v.currentSpecs().WithDependencies(name), func(needed string) bool {
		s := v.services[needed]
		return s != nil && s.WasStoppedDuring(v.rollout)
	})
}

func (v *View) currentSpecs() Specs {
	all := Specs{}
	for name, s := range v.services {
		all[name] = s.Spec
	}
	return all
}

// needs reports whether the rollout has yet to change a service, or starts tasks of it or of one that depends on it.
func (v *View) needs(name string) bool {
	all := v.currentSpecs()

	var starting []string
	for _, c := range v.rollout.Changes {
		isPending := c.Progress != cluster.ChangeMade
		switch {
		case c.Name == name && isPending:
			return true
		case c.Spec == nil || cluster.IsStopped(c.Spec):
		case isPending, c.Before == nil, !cluster.SameTemplateButForRestarts(c.Before, c.Spec):
			all[c.Name], starting = *c.Spec, append(starting, c.Name)
		}
	}
	return slices.Contains(all.WithDependencies(starting...), name)
}

// KeepStop takes the replicas from a spec that a rollout is about to write, if a user has stopped the service since it
// began. That concerns what a stop cannot end: an undo, and a restore that has replaced the data. s may be nil.
func KeepStop(r *cluster.Rollout, s *cluster.Service, spec *swarm.ServiceSpec) {
	if s != nil && s.WasStoppedDuring(r) {
		spec.Mode = cluster.CloneSpec(&s.Spec).Mode
	}
}
