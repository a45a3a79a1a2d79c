package stacks

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/byhand"
	"shoal.dev/shoal/internal/control/check"
	"shoal.dev/shoal/internal/control/doors"
	"shoal.dev/shoal/internal/control/losses"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/text"
)

// maxRemovedStacks is how many removed stacks the swarm remembers the former services of.
const maxRemovedStacks = 1000

// checkDoors refuses what the checks of single writes let pass. before is the cluster state without the submission, and
// d has all of it.
func (d draft) checkDoors(ctx context.Context, sub *submission, before *store.Snapshot) error {
	if sub.cause == transition.Comparison {
		return nil
	}

	// A single write may keep a port around a sign-in that an earlier version has accepted. The files must not.
	if sub.cause == transition.Deploy {
		for _, s := range sub.Services {
			if err := doors.CheckSignIn(before, nil, &s.Spec); err != nil {
				return err
			}
		}
	}

	if sub.cause.ReplacesData() {
		sub.restoreNotes = append(sub.restoreNotes, describeBypasses(d.snapshot(), sub.stack)...)
	}

	// To single writes, a renamed service is one that was removed and one that is new.
	if actsAsAdmin(ctx) {
		return nil
	}

	after := control.ListDoors(d.snapshot(), sub.stack).WithDropped(sub.listDropped(before))
	return roles.CheckBindAddresses(control.ListDoors(before, sub.stack), after)
}

// listDropped names the services, running or expected back, that the submission's files no longer have.
func (s *submission) listDropped(before *store.Snapshot) []string {
	if s.cause == transition.VariableChange || s.cause == transition.ImageUpdate { // the files stay as they are
		return nil
	}

	known := doors.ListExpected(control.FormerServices(before, s.stack))
	maps.Copy(known, control.StackSpecs(before, s.stack))
	return slices.DeleteFunc(slices.Sorted(maps.Keys(known)), s.hasInFiles)
}

// hasInFiles reports whether the submission has a service, or leaves it out only because the user has chosen others.
func (s *submission) hasInFiles(name string) bool {
	isNamed := func(service shoalapi.SubmittedService) bool { return service.Spec.Name == name }
	return slices.ContainsFunc(s.Services, isNamed) || slices.Contains(s.Keep, name)
}

// findReopened returns a loss for the ports and routes that were closed by hand, and that the specs bring back.
func (h *handChanges) findReopened(live, specs rollout.Specs) []losses.Loss {
	deployed := rollout.Specs{}
	for name, changes := range h.changes {
		if slices.ContainsFunc(changes, func(c byhand.Change) bool { return c.Kind == shoalapi.HandRestriction }) {
			deployed[name] = *h.services[name].Deployed
		}
	}
	return losses.FindReopened(deployed, live, specs)
}

// warnOfUnguardedPaths warns of the new routes with checks that an ordered rollout writes later than another service's
// wider route. Until then the requests for /admin go to the service that has the rest of the host.
func (s *submission) warnOfUnguardedPaths(r *cluster.Rollout, deployed, written rollout.Specs) {
	before, after := doors.List(nil, deployed), doors.List(nil, written)
	isNewAndClosed := func(d *doors.Door) bool { return d.Port == nil && len(d.Checks) > 0 && !before.Serves(d) }

	for _, c := range r.Changes {
		if !slices.ContainsFunc(after.RoutesOf(c.Name), isNewAndClosed) {
			continue
		}

		meanwhile := maps.Clone(written)
		delete(meanwhile, c.Name)
		for _, o := range doors.FindOpenings(after, doors.List(nil, meanwhile)) {
			comesFirst := func(other *cluster.ServiceChange) bool {
				return other.Name == o.Door.Owner && rollout.MayLag(r, written, c, other)
			}
			if o.Closed.Owner == c.Name && isNewAndClosed(o.Closed) && slices.ContainsFunc(r.Changes, comesFirst) {
				s.report(check.OpenInterval,
					"%s can get its route before %s does, and serves %s without the %s until then: "+
						"deploy the route of %[2]s first", o.Door.Owner, c.Name, o.Closed.Address, o.Check)
				break
			}
		}
	}
}

// warnOfRevocableClosings warns of the ports and routes that a revision closes to strangers, and that its automatic
// rollback would open again. They cannot stay closed, since the earlier version may need them.
func (s *submission) warnOfRevocableClosings(snap *store.Snapshot, r *cluster.Rollout, deployed, written rollout.Specs) {
	startsTasks := func(c *cluster.ServiceChange) bool {
		old, exists := deployed[c.Name]
		return c.Spec != nil && (!exists || !cluster.SameTemplate(&old, c.Spec))
	}
	if !r.IsStaged || !slices.ContainsFunc(r.Changes, startsTasks) {
		return
	}

	var closed []string
	for _, d := range doors.FindClosed(doors.List(snap, deployed), doors.List(snap, written)) {
		closed = append(closed, describeDoor(d))
	}
	if len(closed) > 0 {
		s.report(check.OpenInterval,
			"if this deploy fails, its rollback opens %s to everybody again: to prevent that, deploy the removal alone",
			text.ListSome(slices.Compact(closed), 3))
	}
}

func describeDoor(d *doors.Door) string {
	if d.Port == nil {
		return d.Address
	}
	return fmt.Sprintf("port %d of %s", d.PortNumber(), d.Owner)
}

// describeReopenedPorts returns a sentence, or none, on the ports that a failed revision has removed, and that its undo
// opens to everybody.
func describeReopenedPorts(snap *store.Snapshot, stack string, undo []*cluster.ServiceChange) []string {
	back := rollout.Specs{}
	for _, c := range undo {
		if c.Spec != nil {
			back[c.Name] = *c.Spec
		}
	}

	var ports []string
	published := doors.List(nil, control.StackSpecs(snap, stack)).ListAddresses()
	for _, d := range doors.List(snap, back).All {
		if d.Port != nil && d.Reach.IsEverybody() && !published[d.Address] {
			ports = append(ports, describeDoor(d))
		}
	}

	if len(ports) == 0 {
		return nil
	}
	return []string{"The earlier version opens " + text.ListSome(slices.Compact(ports), 3) + " to everybody again."}
}

// forgetOldestRemoved deletes the oldest records beyond maxRemovedStacks of those that hold only former services. A
// pipeline may remove a stack with a new name at each run. changed is the record that may have become one more.
func (d draft) forgetOldestRemoved(changed *cluster.Stack) {
	snap := d.snapshot()
	isOnlyFormer := func(s *cluster.Stack) bool {
		return len(s.Former) > 0 && len(s.Outcomes) == 0 && !s.IsProtected && !s.KeepsRestrictions() &&
			len(snap.StackServices(s.ID)) == 0
	}
	if !isOnlyFormer(changed) {
		return
	}

	var removed []*cluster.Stack
	for s := range store.List[*cluster.Stack](snap) {
		if isOnlyFormer(s) {
			removed = append(removed, s)
		}
	}

	slices.SortStableFunc(removed, func(a, b *cluster.Stack) int { return a.UpdatedAt.Compare(b.UpdatedAt) })
	for _, s := range removed[:max(0, len(removed)-maxRemovedStacks)] {
		d.put(func(tx *store.Tx) { tx.Write(store.Delete(s)) })
	}
}

// describeSignIn reports whether all visitors of a service must sign in, and whether some paths are exempt from that.
func describeSignIn(snap *store.Snapshot, s *cluster.Service) (isRequired, hasOpenPaths bool) {
	if _, hasBypass := doors.FindBypass(snap, &s.Spec); hasBypass || !s.WantsEdge() || !snap.RequiresSignIn(s) {
		return false, false
	}
	if s.Spec.Labels[cluster.LabelSignInOpen] == "" {
		return true, false
	}

	for _, d := range doors.List(snap, map[string]swarm.ServiceSpec{s.Spec.Name: s.Spec}).All {
		hasOpenPaths = hasOpenPaths || d.IsOpenPath
	}
	return true, hasOpenPaths
}

// describeBypasses returns a reminder for each service of a stack that has a port around its sign-in.
func describeBypasses(snap *store.Snapshot, stack string) (reminders []string) {
	for _, s := range snap.StackServices(stack) {
		if port, hasBypass := doors.FindBypass(snap, &s.Spec); hasBypass {
			reminders = append(reminders, fmt.Sprintf("Anybody can reach service %s on port %d without signing in: "+
				"remove the port, bind it to 127.0.0.1, or list its clients in the label %s.",
				s.Spec.Name, cmp.Or(port.PublishedPort, port.TargetPort), cluster.LabelPublishFrom))
		}
	}
	return reminders
}
