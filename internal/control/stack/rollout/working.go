package rollout

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
)

// After a migration or a change of volumes, a failed revision does not take back its services that work. The earlier
// version of a service may not fit migrated tables, and would not show what visitors have written to another volume.

// How long after its change a service may take to show that it works. The time is short while the clients of the failed
// service wait for the undo.
const (
	proofTimeout       = time.Minute
	outageProofTimeout = 10 * time.Second
)

// AwaitsOtherServices reports whether the undo of a failure must wait, because a service that may stay has yet to show
// whether it works.
func (v *View) AwaitsOtherServices(t *Failure) bool {
	patience := proofTimeout
	if v.Outage(t.Service) != nil {
		patience = outageProofTimeout
	}

	isUnproven := func(c *cluster.ServiceChange) bool {
		return c.Before != nil && !v.hasFinished(c) && !v.hasPassed(c.MovedAt.Add(patience))
	}
	sound, reasons := v.listMayStay(t)
	return v.Activity() == ChangingServices && len(reasons) > 0 && slices.ContainsFunc(sound, isUnproven)
}

// listWorking names the services that keep their new version although t takes the revision back.
func (v *View) listWorking(t *Failure) (names []string) {
	sound, reasons := v.listMayStay(t)
	working := slices.DeleteFunc(sound, func(c *cluster.ServiceChange) bool { return !v.hasServed(c) })

	// New services stay only together with an older one, or by the rule about data.
	isOlder := func(c *cluster.ServiceChange) bool { return c.Before != nil }
	if !slices.ContainsFunc(reasons, v.hasServed) || !slices.ContainsFunc(working, isOlder) {
		return nil
	}

	for _, c := range working {
		names = append(names, c.Name)
	}
	return names
}

// listMayStay returns the changed services that have not failed. reasons holds those of them that must not go back if
// they work: a service on other data, and a server with new code if the revision or that server may have migrated. The
// rest then stay with them, because a revision's services are known to work only together.
func (v *View) listMayStay(t *Failure) (sound, reasons []*cluster.ServiceChange) {
	if !t.GoesBack {
		return nil, nil
	}

	failed, hasMigrated := v.changes[t.Service], len(v.ListMigrated()) > 0
	mayHaveConnected := func(t *cluster.Task) bool { return t.Startup.MayHaveConnected }
	for _, c := range v.rollout.Changes {
		if c == failed || !v.hasNotFailed(c) {
			continue
		}

		// An unchanged service fails if the database that it depends on has got an empty volume.
		hasOtherData, broken := len(datasafety.ListOtherData(c.Before, c.Spec)) > 0, v.services[t.Service]
		if hasOtherData && failed == nil && broken != nil && broken.DependsOn(c.Name) {
			continue
		}

		// Many programs migrate at their start. But if an unchanged service has failed, the new code is the cause.
		mayHaveMigrated := hasMigrated || (failed != nil && slices.ContainsFunc(v.tasksOf(c.Name), mayHaveConnected))

		sound = append(sound, c)
		if hasOtherData || (mayHaveMigrated && v.isServerWithNewCode(c) && !v.hasBrokenRunningRoute()) {
			reasons = append(reasons, c)
		}
	}
	return sound, reasons
}

// isServerWithNewCode reports whether a change brings other code to a service of which some task has listened.
func (v *View) isServerWithNewCode(c *cluster.ServiceChange) bool {
	tasks := slices.Collect(v.snap.TasksByService(c.ID))
	return c.Before != nil && slices.ContainsFunc(tasks, (*cluster.Task).HasListener) &&
		v.stack.CompareProgramOf(c.ID, &c.Before.TaskTemplate, &c.Spec.TaskTemplate) == cluster.NewCode
}

// hasNotFailed reports whether a change has given a server or worker its new spec, and no failure of it has been seen.
func (v *View) hasNotFailed(c *cluster.ServiceChange) bool {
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

// maxNamed keeps the reason of a failure within its limit.
const maxNamed = 20

// describeEffects returns sentences on what a service that has served loses when it goes back to an earlier spec.
func describeEffects(served, back *swarm.ServiceSpec) (sentences []string) {
	if sources := datasafety.ListOtherData(back, served); len(sources) > 0 {
		sentences = append(sentences, fmt.Sprintf(
			"What %s has written meanwhile stays in %s, which it no longer mounts.",
			served.Name, text.ListSome(sources, maxNamed)))
	}
	if names := listChangedVariables(served, back); len(names) > 0 {
		sentences = append(sentences, fmt.Sprintf("In %s, the rollback also undoes the change of %s.",
			served.Name, text.ListSome(names, maxNamed)))
	}
	return sentences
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
