package control

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/check"
	"shoal.dev/shoal/internal/control/losses"
	"shoal.dev/shoal/internal/control/rollout"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/lib/text"
)

// IsProtected reports whether the named stack is protected.
func IsProtected(snap *store.Snapshot, name string) bool {
	stack, ok := store.Get[*cluster.Stack](snap, name)
	return ok && stack.IsProtected
}

// DescribeStack returns what the check for losses needs to know of the named stack, if it has these specs.
func DescribeStack(ctx context.Context, snap *store.Snapshot, name string, specs rollout.Specs) losses.Stack {
	stack, view := describeStackAlone(snap, name, specs), visible.To(ctx)
	for s := range store.List[*cluster.Service](snap) {
		if s.Spec.Labels[cluster.LabelStack] != name {
			stack.Neighbors = append(stack.Neighbors, describeNeighbor(view, snap, s))
		}
	}

	stack.FormerNeighbors = listFormerNeighbors(ctx, snap, name)
	return stack
}

// describeStackAlone is [DescribeStack] without the other stacks.
func describeStackAlone(snap *store.Snapshot, name string, specs rollout.Specs) losses.Stack {
	stack := losses.Stack{Specs: specs, Former: FormerServices(snap, name), Secrets: map[string][]byte{}}
	for _, spec := range specs {
		for id := range cluster.SecretAndConfigIDs(&spec.TaskTemplate) {
			if secret, ok := store.Get[*cluster.SecretData](snap, id); ok {
				stack.Secrets[id] = secret.Data
			}
		}
	}

	for v := range store.List[*cluster.Volume](snap) {
		if !slices.Contains(v.Owners, cluster.StackOwner(name)) {
			continue
		}

		stack.Volumes = append(stack.Volumes, v)
		if len(v.Checkpoints) > 0 {
			stack.Checkpointed = append(stack.Checkpointed, v.Name)
		}
	}
	slices.Sort(stack.Checkpointed)
	stack.Checkpointed = slices.Compact(stack.Checkpointed) // one name can have a record for each node

	stack.IsInMaintenance = snap.Maintenance(name) != nil
	return stack
}

func describeNeighbor(view visible.View, snap *store.Snapshot, s *cluster.Service) losses.Neighbor {
	stack := s.Spec.Labels[cluster.LabelStack]
	return losses.Neighbor{
		Spec:            &s.Spec,
		IsProtected:     IsProtected(snap, stack),
		IsHidden:        !view.SeesStack(stack),
		IsInMaintenance: snap.Maintenance(stack) != nil,
	}
}

// listFormerNeighbors returns [losses.Stack.FormerNeighbors] for the named stack.
func listFormerNeighbors(ctx context.Context, snap *store.Snapshot, name string) (all []losses.FormerNeighbor) {
	var others []*cluster.Stack
	for other := range store.List[*cluster.Stack](snap) {
		if other.ID != name && len(other.Former) > 0 {
			others = append(others, other)
		}
	}
	slices.SortStableFunc(others, func(a, b *cluster.Stack) int { return b.UpdatedAt.Compare(a.UpdatedAt) })

	view := visible.To(ctx)
	for _, other := range others {
		all = append(all, losses.FormerNeighbor{
			Services:        other.Former,
			IsInMaintenance: snap.Maintenance(other.ID) != nil,
			IsHidden:        !view.SeesStack(other.ID),
		})
	}
	return all
}

// updateUnlessProtected is [Manager.Update] for a request about a single object, as Docker's client sends them. It
// refuses one that takes something away from a protected stack, and keeps track of what a stack has closed.
func (m *Manager) updateUnlessProtected(ctx context.Context, fn func(*store.Tx) error) error {
	_, err := m.updateAndWarn(ctx, fn)
	return err
}

// updateAndWarn is [Manager.updateUnlessProtected] for a request whose response has warnings. It returns what a stack
// loses by the update of one of its services.
func (m *Manager) updateAndWarn(ctx context.Context, fn func(*store.Tx) error) (warnings []string, err error) {
	err = m.Update(ctx, func(tx *store.Tx) error {
		warnings = nil
		if err := fn(tx); err != nil {
			return err
		}

		// A deploy is checked as a whole, with what its user allows.
		if m.isDeploy {
			return m.trackGuards(tx)
		}

		events, mayBeProtected := tx.Events(), hasProtectedStack(tx.Snapshot)
		for _, e := range events {
			isUpdate := reconfiguresStackService(e)
			if !isUpdate && !mayBeProtected {
				continue
			}

			judged, err := checkWrite(ctx, tx.Snapshot, e)
			if err != nil {
				return cmp.Or(checkRole(ctx, tx.Snapshot, e), err)
			}
			if isUpdate {
				warnings = append(warnings, describeLosses(judged)...)
			}
		}

		// This comes second, since a protected stack's refusal is better than a route that responds with 503.
		if err := m.trackGuards(tx); err != nil {
			return err
		}

		isOther := func(e store.Event) bool { return e.Kind != cluster.KindService }
		if changes := slices.DeleteFunc(slices.Clone(events), isOther); len(changes) > 0 {
			return trackDoors(ctx, tx, changes)
		}
		return nil
	})
	return warnings, err
}

// reconfiguresStackService reports whether a write changes more of a stack's service than its number of tasks. Scaling
// and restarts take nothing away, and must not cost a comparison of the whole stack.
func reconfiguresStackService(e store.Event) bool {
	old, wasService := e.Old.(*cluster.Service)
	s, isService := e.New.(*cluster.Service)
	if !wasService || !isService || s.Spec.Labels[cluster.LabelStack] == "" {
		return false
	}

	spec := s.Spec
	spec.Mode, spec.TaskTemplate.ForceUpdate = old.Spec.Mode, old.Spec.TaskTemplate.ForceUpdate
	return !SameSpec(spec, old.Spec)
}

// describeLosses returns the losses as warnings of Docker's API.
func describeLosses(judged []shoalapi.PlanFinding) (warnings []string) {
	for _, f := range judged {
		warnings = append(warnings, f.Text+": "+f.Remedy.Text)
	}
	return warnings
}

// checkRole returns the refusal of a change by the user's role. That comes first, since a loss names settings.
func checkRole(ctx context.Context, snap *store.Snapshot, e store.Event) error {
	if who, isFenced := fencedPerson(ctx); isFenced {
		if err := who.CheckChange(snap, e); err != nil {
			return withoutHiddenNames(who, snap, e, err)
		}
	}
	return nil
}

func hasProtectedStack(snap *store.Snapshot) bool {
	for stack := range store.List[*cluster.Stack](snap) {
		if stack.IsProtected {
			return true
		}
	}
	return false
}

// stackKinds lists the records that `stack rm` removes.
var stackKinds = []cluster.Kind{cluster.KindService, cluster.KindNetwork, cluster.KindSecret, cluster.KindConfig}

// checkWrite returns what one write takes away, or its refusal. snap includes the write.
func checkWrite(ctx context.Context, snap *store.Snapshot, e store.Event) ([]shoalapi.PlanFinding, error) {
	if e.Old != nil && slices.Contains(stackKinds, e.Kind) {
		name, stack := cluster.SubjectOf(e.Old)
		leavesStack := e.New == nil || visible.StackOf(snap, e.New) != stack
		if leavesStack && IsProtected(snap, stack) {
			return nil, refusal("%s %s belongs to the protected stack %s:\nto remove it, first run "+
				"'shoal stack unprotect %[3]s'\n%s", e.Kind, name, stack, check.Guide)
		}
	}

	if removed, isService := e.Old.(*cluster.Service); isService && e.New == nil {
		if err := checkRemovalForNeighbors(ctx, snap, removed); err != nil {
			return nil, err
		}
		return nil, checkRemovalOfBalancer(ctx, snap, removed)
	}

	switch record := e.New.(type) {
	case *cluster.Service:
		old, _ := e.Old.(*cluster.Service)
		return checkServiceLosses(ctx, snap, old, record)
	case *cluster.Secret:
		if e.Old == nil {
			return checkSecretLosses(ctx, snap, record)
		}
	}
	return nil, nil
}

// checkRemovalForNeighbors refuses to remove a service whose router guards a path of a protected stack.
func checkRemovalForNeighbors(ctx context.Context, snap *store.Snapshot, removed *cluster.Service) error {
	stack := removed.Spec.Labels[cluster.LabelStack]
	before := losses.Derive(losses.Stack{Specs: rollout.Specs{removed.Spec.Name: removed.Spec}})
	after := losses.Derive(DescribeStack(ctx, snap, stack, nil))

	caller := check.Caller{IsDockerCommand: true}
	judged := losses.Judge(caller, losses.CompareForNeighbors(before, after))
	return caller.RefuseLosses(stack, judged,
		"If you mean it, remove the route from the Compose file, and deploy it with")
}

// checkRemovalOfBalancer refuses to remove a service if a router of its stack would then get the load balancer of a
// protected stack instead, without that stack's checks.
func checkRemovalOfBalancer(ctx context.Context, snap *store.Snapshot, removed *cluster.Service) error {
	stack := removed.Spec.Labels[cluster.LabelStack]
	users := listBalancerUsers(snap, removed)
	if len(users) == 0 {
		return nil
	}

	had := StackSpecs(snap, stack)
	had[removed.Spec.Name] = removed.Spec
	before := losses.Derive(losses.Stack{Specs: had})
	after := losses.Derive(DescribeStack(ctx, snap, stack, StackSpecs(snap, stack)))

	found := losses.CompareForNeighbors(before, after)
	for i := range found {
		found[i].Kind = "" // a removal has no --allow
		found[i].Advice = "first remove " + text.List(users) + ", or the routers there that use the load balancer of " +
			removed.Spec.Name
	}

	caller := check.Caller{IsDockerCommand: true}
	return caller.RefuseLosses(stack, losses.Judge(caller, found), "")
}

// listBalancerUsers names the services of a removed service's stack whose routers name one of its load balancers, and
// which the edge still serves.
func listBalancerUsers(snap *store.Snapshot, removed *cluster.Service) (users []string) {
	stack := removed.Spec.Labels[cluster.LabelStack]
	gone, _ := labels.Claimed(removed.Spec.Labels)
	if stack == "" || len(gone.Services) == 0 || snap.Edge() == nil {
		return nil
	}

	blocked := sync.OnceValue(func() routes.Table { return routes.ListBlocked(snap, stack) })
	for _, s := range snap.StackServices(stack) {
		defs, _ := labels.Claimed(s.Spec.Labels)
		for name, r := range defs.Routers {
			isRouter := func(e *routes.Entry) bool { return e.Route.Name == s.Spec.Name+"/"+name }
			if gone.Services[r.Service] != nil && s.WantsEdge() && !slices.ContainsFunc(blocked(), isRouter) {
				users = append(users, s.Spec.Name)
				break
			}
		}
	}

	slices.Sort(users)
	return users
}

// checkServiceLosses checks the creation of a service, for which old is nil, or its update.
func checkServiceLosses(
	ctx context.Context,
	snap *store.Snapshot,
	old, s *cluster.Service,
) ([]shoalapi.PlanFinding, error) {
	stack, name := s.Spec.Labels[cluster.LabelStack], s.Spec.Name
	before, after := rollout.Specs{}, rollout.Specs{name: s.Spec}
	if stack != "" {
		before, after = StackSpecs(snap, stack), StackSpecs(snap, stack)
	}

	// Only a protected neighbor can refuse the change. Without one, the cost must not grow with the swarm.
	describe := func(specs rollout.Specs) losses.Stack { return describeStackAlone(snap, stack, specs) }
	if hasProtectedStack(snap) {
		describe = func(specs rollout.Specs) losses.Stack { return DescribeStack(ctx, snap, stack, specs) }
	}

	changed := describe(after)
	for other := range after {
		if other != name {
			changed.Leftovers = append(changed.Leftovers, other)
		}
	}

	delete(before, name)
	if old != nil {
		before[name] = old.Spec

		// Whoever aborts a canary phase returns to the spec that has served all along.
		if inForce := old.SpecInForce(); inForce != nil && SameSpec(*inForce, s.Spec) {
			return nil, nil
		}
	}
	return judgeLosses(snap, stack, describe(before), changed, findGainedOutboundAccess(snap, s, old)...)
}

// checkSecretLosses checks a new version of a secret as if the stack's services had it already. Docker's deploy stores
// it first, and it would stay the current one even if their updates were refused.
func checkSecretLosses(
	ctx context.Context,
	snap *store.Snapshot,
	version *cluster.Secret,
) ([]shoalapi.PlanFinding, error) {
	stack := version.Spec.Labels[cluster.LabelStack]
	specs := StackSpecs(snap, stack)

	changed := DescribeStack(ctx, snap, stack, specs)
	for id := range changed.Secrets {
		if FindVersion(snap, id).name == version.Spec.Name {
			changed.Secrets[id] = secretVersion(snap, version).data
		}
	}
	return judgeLosses(snap, stack, DescribeStack(ctx, snap, stack, specs), changed)
}

// judgeLosses returns what a request of Docker's API takes away from a stack, and an error if any of that is refused.
func judgeLosses(
	snap *store.Snapshot,
	stack string,
	before, after losses.Stack,
	more ...losses.Loss,
) ([]shoalapi.PlanFinding, error) {
	caller := check.Caller{IsDockerCommand: true, IsProtected: IsProtected(snap, stack)}
	judged := losses.Judge(caller, append(losses.Compare(losses.Derive(before), losses.Derive(after)), more...))
	return judged, caller.RefuseLosses(stack, judged, "If you mean it, change the Compose file, and deploy it with")
}
