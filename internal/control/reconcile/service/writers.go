package service

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/volume/homes"
)

// excludes reports whether two tasks of a slot must not run at once, because they share an address or a volume,
// or because t is a restart of other, and continues with its container's files.
func (b *planBuilder) excludes(t, other *cluster.Task) bool {
	sharesAddress := t.TakesVIP && other.TakesVIP
	isRestart := t.Files.From == other.ID && t.Spec.ForceUpdate != other.Spec.ForceUpdate
	return sharesAddress || isRestart || len(homes.Contested(b.snap, b.svc, t, other)) > 0
}

// deferToWriters holds back a new task while any other of its slot may still write to one of its volumes. That need not
// be the task that it replaces: an older one may be a stand-in, or still be stopping. Nor may a hook.
func (b *planBuilder) deferToWriters(s *slot, t *cluster.Task) {
	mayWrite := func(other *cluster.Task) bool { return b.snap.MayBeRunning(other) && b.excludes(t, other) }
	if t.DesiredState == b.targetState() && (slices.ContainsFunc(s.tasks, mayWrite) || b.yieldsToHook(t)) {
		b.deferStart(t)
	}
}

// noteWriters says in the status of a start-first rollout that it has to stop a writer first, if it has to.
func (b *planBuilder) noteWriters(active []*slot) {
	if !b.startsFirst() {
		return
	}

	for _, s := range active {
		if !b.isOutdated(s.current) {
			continue
		}

		if names := homes.Contested(b.snap, b.svc, s.current, homes.NextTask(b.svc, s.number)); len(names) > 0 {
			b.noteStopFirst("two tasks would write to " + homes.NameVolumes(names))
			return
		}
	}
}

// noteStopFirst says in the rollout's status why it does not start first. The first reason stays.
func (b *planBuilder) noteStopFirst(reason string) {
	if message := cluster.ParseUpdateMessage(b.svc.UpdateStatus); message.StopFirst == "" && !b.noted {
		b.noted = true
		message.StopFirst, message.RoomWait = reason, ""
		b.changeState("the rollout falls back to stop-first", func(s *cluster.Service) { transition.Annotate(s, message) })
	}
}
