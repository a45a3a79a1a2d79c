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

	view := visible.To(ctx)
	for s := range store.List[*cluster.Service](snap) {
		if s.Spec.Labels[cluster.LabelStack] != name {
			stack.Neighbors = append(stack.Neighbors, describeNeighbor(view, snap, s))
		}
	}

	stack.FormerNeighbors, stack.IsInMaintenance = listFormerNeighbors(ctx, snap, name), snap.Maintenance(name) != nil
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
	return m.Update(ctx, func(tx *store.Tx) error {
		if err := fn(tx); err != nil {
			return err
		}

		// A deploy is checked as a whole, with what its user allows.
		if m.isDeploy {
			return m.trackGuards(tx)
		}

		events := tx.Events()
		if hasProtectedStack(tx.Snapshot) {
			for _, e := range events {
				if err := checkProtection(ctx, tx.Snapshot, e); err != nil {
					return cmp.Or(checkRole(ctx, tx.Snapshot, e), err)
				}
			}
		}

		// This comes second, since a protected stack's refusal is better than a route that responds with 503.
		if err := m.trackGuards(tx); err != nil {
			return err
		}

		if i := slices.IndexFunc(events, func(e store.Event) bool { return e.Kind == cluster.KindService }); i >= 0 {
			return trackDoors(ctx, tx, events[i])
		}
		return nil
	})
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

// checkProtection checks one write, which snap includes.
func checkProtection(ctx context.Context, snap *store.Snapshot, e store.Event) error {
	if e.Old != nil && slices.Contains(stackKinds, e.Kind) {
		name, stack := cluster.SubjectOf(e.Old)
		leavesStack := e.New == nil || visible.StackOf(snap, e.New) != stack
		if leavesStack && IsProtected(snap, stack) {
			return refusal("%s %s belongs to the protected stack %s:\nto remove it, first run "+
				"'shoal stack unprotect %[3]s'\n%s", e.Kind, name, stack, losses.Guide)
		}
	}

	if removed, isService := e.Old.(*cluster.Service); isService && e.New == nil {
		if err := checkRemovalForNeighbors(ctx, snap, removed); err != nil {
			return err
		}
		return checkRemovalOfBalancer(ctx, snap, removed)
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
	return nil
}

// checkRemovalForNeighbors refuses to remove a service whose router guards a path of a protected stack.
func checkRemovalForNeighbors(ctx context.Context, snap *store.Snapshot, removed *cluster.Service) error {
	stack := removed.Spec.Labels[cluster.LabelStack]
	before := losses.Derive(losses.Stack{Specs: rollout.Specs{removed.Spec.Name: removed.Spec}})
	after := losses.Derive(DescribeStack(ctx, snap, stack, nil))

	var rules losses.Rules
	var judged []shoalapi.Loss
	for _, loss := range losses.CompareForNeighbors(before, after) {
		judged = append(judged, rules.Judge(loss))
	}
	return rules.Refusal(stack, judged, "If you mean it, remove the route from the Compose file, and deploy it with")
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

	var rules losses.Rules
	var judged []shoalapi.Loss
	for _, loss := range losses.CompareForNeighbors(before, after) {
		loss.Kind = "" // a removal has no --allow
		loss.Advice = "first remove " + text.List(users) + ", or the routers there that use the load balancer of " +
			removed.Spec.Name
		judged = append(judged, rules.Judge(loss))
	}
	return rules.Refusal(stack, judged, "")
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
func checkServiceLosses(ctx context.Context, snap *store.Snapshot, old, s *cluster.Service) error {
	stack, name := s.Spec.Labels[cluster.LabelStack], s.Spec.Name
	before, after := rollout.Specs{}, rollout.Specs{name: s.Spec}
	if stack != "" {
		before, after = StackSpecs(snap, stack), StackSpecs(snap, stack)
	}

	changed := DescribeStack(ctx, snap, stack, after)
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
			return nil
		}
	}
	had := DescribeStack(ctx, snap, stack, before)
	return refuseLosses(snap, stack, had, changed, findGainedOutboundAccess(snap, s, old)...)
}

// checkSecretLosses checks a new version of a secret as if the stack's services had it already. Docker's deploy stores
// it first, and it would stay the current one even if their updates were refused.
func checkSecretLosses(ctx context.Context, snap *store.Snapshot, version *cluster.Secret) error {
	stack := version.Spec.Labels[cluster.LabelStack]
	specs := StackSpecs(snap, stack)

	changed := DescribeStack(ctx, snap, stack, specs)
	for id := range changed.Secrets {
		if FindVersion(snap, id).name == version.Spec.Name {
			changed.Secrets[id] = secretVersion(snap, version).data
		}
	}
	return refuseLosses(snap, stack, DescribeStack(ctx, snap, stack, specs), changed)
}

func refuseLosses(snap *store.Snapshot, stack string, before, after losses.Stack, more ...losses.Loss) error {
	rules := losses.Rules{IsProtected: IsProtected(snap, stack)}

	var judged []shoalapi.Loss
	for _, loss := range append(losses.Compare(losses.Derive(before), losses.Derive(after)), more...) {
		judged = append(judged, rules.Judge(loss))
	}
	return rules.Refusal(stack, judged, "If you mean it, change the Compose file, and deploy it with")
}
