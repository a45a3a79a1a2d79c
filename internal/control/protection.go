package control

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/destructive"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/visible"
)

// IsProtected reports whether the named stack is protected.
func IsProtected(snap *store.Snapshot, name string) bool {
	stack, ok := store.Get[*cluster.Stack](snap, name)
	return ok && stack.IsProtected
}

// DescribeStack returns what the check for destructive changes needs to know of the named stack, if it has these specs.
func DescribeStack(ctx context.Context, snap *store.Snapshot, name string, specs rollout.Specs) destructive.Stack {
	stack, view := describeStackAlone(snap, name, specs), visible.To(ctx)
	for s := range store.List[*cluster.Service](snap) {
		if s.Spec.Labels[cluster.LabelStack] != name {
			stack.Neighbors = append(stack.Neighbors, describeNeighbor(view, snap, s))
		}
	}
	return stack
}

// describeStackAlone is [DescribeStack] without the other stacks.
func describeStackAlone(snap *store.Snapshot, name string, specs rollout.Specs) destructive.Stack {
	stack := destructive.Stack{Specs: specs, Secrets: map[string][]byte{}}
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
	return stack
}

func describeNeighbor(view visible.View, snap *store.Snapshot, s *cluster.Service) destructive.Neighbor {
	stack := s.Spec.Labels[cluster.LabelStack]
	return destructive.Neighbor{
		Spec:        &s.Spec,
		IsProtected: IsProtected(snap, stack),
		IsHidden:    !view.SeesStack(stack),
	}
}

// updateUnlessProtected is [Manager.Update] for a request about a single object, as Docker's client sends them. It
// refuses one that takes something away from a protected stack, or opens a lock.
func (m *Manager) updateUnlessProtected(ctx context.Context, fn func(*store.Tx) error) error {
	_, err := m.updateAndWarn(ctx, false, fn)
	return err
}

// updateAndWarn is [Manager.updateUnlessProtected] for a request whose response has warnings. It returns what a stack
// loses by the update of one of its services.
func (m *Manager) updateAndWarn(
	ctx context.Context,
	goesBack bool,
	fn func(*store.Tx) error,
) (warnings []string, err error) {
	err = m.Update(ctx, func(tx *store.Tx) error {
		warnings = nil
		if err := fn(tx); err != nil {
			return err
		}

		// A deploy is checked as a whole, with what its user allows.
		if m.isDeploy {
			return nil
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
				warnings = append(warnings, describeDestructive(judged)...)
			}
		}

		more, err := checkLocks(ctx, tx, goesBack)
		warnings = append(warnings, more...)
		return err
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

// describeDestructive returns the destructive changes as warnings of Docker's API.
func describeDestructive(judged []shoalapi.PlanFinding) (warnings []string) {
	for _, f := range judged {
		warnings = append(warnings, strings.TrimSuffix(f.Text+": "+f.Remedy.Text, ": "))
	}
	return warnings
}

// checkRole returns the refusal of a change by the user's role. That comes first, since a finding names settings.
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

	switch record := e.New.(type) {
	case *cluster.Service:
		old, _ := e.Old.(*cluster.Service)
		return checkDestructiveUpdate(ctx, snap, old, record)
	case *cluster.Secret:
		if e.Old == nil {
			return checkDestructiveSecretChange(ctx, snap, record)
		}
	}
	return nil, nil
}

// checkDestructiveUpdate checks the creation of a service, for which old is nil, or its update.
func checkDestructiveUpdate(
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
	describe := func(specs rollout.Specs) destructive.Stack { return describeStackAlone(snap, stack, specs) }
	if hasProtectedStack(snap) {
		describe = func(specs rollout.Specs) destructive.Stack { return DescribeStack(ctx, snap, stack, specs) }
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
	return judgeDestructive(snap, stack, describe(before), changed, findGainedOutboundAccess(snap, s, old)...)
}

// checkDestructiveSecretChange checks a new version of a secret as if the stack's services had it already. Docker's
// deploy stores it first, and it would stay the current one even if their updates were refused.
func checkDestructiveSecretChange(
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
	return judgeDestructive(snap, stack, DescribeStack(ctx, snap, stack, specs), changed)
}

// judgeDestructive returns what a request of Docker's API takes away from a stack, and an error if any of that is
// refused.
func judgeDestructive(
	snap *store.Snapshot,
	stack string,
	before, after destructive.Stack,
	more ...destructive.Change,
) ([]shoalapi.PlanFinding, error) {
	caller := check.Caller{IsDockerCommand: true, IsProtected: IsProtected(snap, stack)}
	judged := destructive.Judge(caller, append(destructive.Compare(before, after), more...))
	return judged, caller.RefuseDestructive(stack, judged,
		"If you mean it, change the Compose file, and deploy it with")
}
