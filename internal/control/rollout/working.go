package rollout

import (
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/dataverdict"
	"shoal.dev/shoal/internal/monitor/status"
)

// Once the data has moved on, what works stays. The earlier version of a service may not fit migrated tables, and would
// not show what visitors have written to another volume. See ADR 139.

// How long after its change a service may take to show that it works. The time is short while the clients of the failed
// service wait for the undo.
const (
	proofPatience       = time.Minute
	outageProofPatience = 10 * time.Second
)

// AwaitsOtherServices reports whether the undo of a failure must wait, because a service that may stay has yet to show
// whether it works.
func (v *View) AwaitsOtherServices(t *Trouble) bool {
	patience := proofPatience
	if v.Outage(t.Service) != nil {
		patience = outageProofPatience
	}

	isUnproven := func(c *cluster.ServiceChange) bool {
		return c.Before != nil && !v.hasFinished(c) && !v.hasPassed(c.MovedAt.Add(patience))
	}
	return v.Activity() == ChangingServices && slices.ContainsFunc(v.listMayStay(t), isUnproven)
}

// listWorking names the services that keep their new version although t takes the revision back.
func (v *View) listWorking(t *Trouble) (names []string) {
	working := slices.DeleteFunc(v.listMayStay(t), func(c *cluster.ServiceChange) bool { return !v.hasServed(c) })

	// New services stay only for the sake of an older one, or by the rule about data.
	if !slices.ContainsFunc(working, func(c *cluster.ServiceChange) bool { return c.Before != nil }) {
		return nil
	}

	for _, c := range working {
		names = append(names, c.Name)
	}
	return names
}

// listMayStay returns the changed services that have not failed, if the data has moved on.
func (v *View) listMayStay(t *Trouble) []*cluster.ServiceChange {
	if !t.GoesBack || v.hasBrokenRunningRoute() {
		return nil
	}

	failed := v.changes[t.Service]
	sound := slices.DeleteFunc(slices.Clone(v.rollout.Changes), func(c *cluster.ServiceChange) bool {
		return c == failed || !v.isSound(c) || hasOneCopyOfCode(c, failed)
	})

	// If the failed service is unchanged, other mounts may be the very cause, and unlike a migration they can go back.
	hasOtherData := func(c *cluster.ServiceChange) bool { return dataverdict.HasOtherData(c.Before, c.Spec) }
	if len(v.ListMigrated()) > 0 || (failed != nil && slices.ContainsFunc(sound, hasOtherData)) {
		return sound
	}
	return nil
}

// isSound reports whether a change has given a server or worker its new spec, and nothing speaks against that.
func (v *View) isSound(c *cluster.ServiceChange) bool {
	if c.Spec == nil || c.Progress != cluster.ChangeMade || v.services[c.Name] == nil {
		return false
	}
	if c.IsAwaited || cluster.IsJob(c.Spec) || !cluster.IsComposeMode(c.Spec.Labels) {
		return false
	}
	return v.findFailure(c) == nil && v.findUnreachableTask(c) == nil
}

// hasServed reports whether a task of a changed service's new spec is running.
func (v *View) hasServed(c *cluster.ServiceChange) bool {
	return slices.ContainsFunc(v.tasksOf(c.Name), func(t *cluster.Task) bool { return status.IsRunning(v.snap, t) })
}

// hasOneCopyOfCode reports whether the failed service cannot go back without c, because both have their files in one
// seeded volume. failed may be nil.
func hasOneCopyOfCode(c, failed *cluster.ServiceChange) bool {
	return failed != nil && failed.Before != nil &&
		dataverdict.FindContestedVolume(&c.Spec.TaskTemplate, &failed.Before.TaskTemplate) != ""
}

// listChangedVariables returns the sorted names of the environment variables in which two specs differ.
func listChangedVariables(a, b *swarm.ServiceSpec) (names []string) {
	ours, theirs := a.TaskTemplate.ContainerSpec.Env, b.TaskTemplate.ContainerSpec.Env
	for _, entry := range slices.Concat(ours, theirs) {
		if !slices.Contains(ours, entry) || !slices.Contains(theirs, entry) {
			name, _, _ := strings.Cut(entry, "=")
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}
