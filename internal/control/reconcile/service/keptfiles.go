package service

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// provenRunTime is how long a task must run for its end not to count as a failed start.
const provenRunTime = time.Minute

// inheritIdentity gives a new task its replica's host name, and says whose files it starts with.
func (b *planBuilder) inheritIdentity(t *cluster.Task) {
	keepsIdentity := cluster.KeepsIdentity(&b.svc.Spec)
	mayInherit := keepsIdentity || cluster.KeepsFiles(&b.svc.Spec) || cluster.MaySleep(&b.svc.Spec)
	if !mayInherit {
		return
	}
	if keepsIdentity {
		t.Hostname = b.chooseHostname(t)
	}

	claim, ok := store.Get[*cluster.Claim](b.snap, t.SlotClaim())
	if !ok {
		return
	}
	previous, ok := store.Get[*cluster.Task](b.snap, claim.Owner)
	if !ok || previous.IsCanary() {
		return
	}

	// A program that fails as it wakes, perhaps because its database is not up yet, would not have failed awake.
	isWakingUp := previous.Resumes && !hasWorked(previous)
	switch {
	case (b.isAsleep() || isWakingUp) && previous.MatchesService(b.svc):
		b.resumeFrom(t, previous)
	case cluster.KeepsFiles(&b.svc.Spec) && !previous.Moving && t.MayInheritFilesOf(previous):
		t.Files = b.filesAfter(previous)
		t.Hostname = cmp.Or(t.Hostname, defaultHostnameOf(previous))
	}
}

// resumeFrom gives t what previous would still have if it had stayed awake, in every compatibility mode.
func (b *planBuilder) resumeFrom(t, previous *cluster.Task) {
	t.Files = b.filesAfter(previous)
	t.Resumes = t.Files.From != ""
	t.Hostname = cmp.Or(defaultHostnameOf(previous), t.Hostname)
}

// filesAfter returns the files for the task that follows previous, and has the same template.
func (b *planBuilder) filesAfter(previous *cluster.Task) cluster.TaskFiles {
	files := previous.Files
	files.From = findOwnerOfFiles(previous)

	hasCrashed := previous.Status.State == swarm.TaskStateFailed
	hasQuit := previous.Status.State == swarm.TaskStateComplete && cluster.MustKeepRunning(&b.svc.Spec)
	switch {
	case hasWorked(previous):
		files.Failures = 0
	case hasCrashed, hasQuit:
		files.Failures++
	}
	return files
}

// findOwnerOfFiles returns the ID of the task whose container has the files of previous, or "". If it is unknown
// whether previous has taken the files over, the node finds them through their last known owner.
func findOwnerOfFiles(previous *cluster.Task) string {
	mayHaveOwnFiles := previous.Files.From == "" && previous.NodeID != "" && !previous.IsProbe &&
		previous.Status.State != swarm.TaskStateRejected
	if previous.IsKnownToHaveRun() || mayHaveOwnFiles {
		return previous.ID
	}
	return previous.Files.From
}

// hasWorked reports whether the task has run until it was stopped, or at least for provenRunTime.
func hasWorked(t *cluster.Task) bool {
	if t.RunningAt.IsZero() {
		return false
	}
	return !t.Ended() || t.Status.State == swarm.TaskStateShutdown || t.EndedAt.Sub(t.RunningAt) >= provenRunTime
}

// listStoppedSlots returns the slots that a stopped service fills first when it is started, since they have its files.
func (b *planBuilder) listStoppedSlots(active []*slot, removing map[slotID]*slot) []*slot {
	if len(active) > 0 || !cluster.KeepsFiles(&b.svc.Spec) || homes.KeepsLowestSlots(b.snap, b.svc) {
		return nil
	}

	stopped := slices.SortedFunc(maps.Values(removing), compareSlots)
	return slices.DeleteFunc(stopped, func(s *slot) bool { return s.current.IsCanary() || !s.current.Ended() })
}
