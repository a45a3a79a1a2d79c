package control

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/destructive"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/visible"
)

const maxPolicies = 1000

// Policies lists, by pattern, the policies of the stacks that the person in ctx may see.
func (c *Control) Policies(ctx context.Context) ([]shoalapi.Policy, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	view, all := visible.To(ctx), []shoalapi.Policy{}
	for p := range store.List[*cluster.Policy](snap) {
		if view.SeesPolicy(&p.Spec) {
			all = append(all, view.Policy(policy.Describe(snap, p)))
		}
	}

	return all, nil
}

// PutPolicy adds a policy, or replaces the one with its pattern. It changes no service.
func (c *Control) PutPolicy(ctx context.Context, req shoalapi.PolicyRequest) error {
	spec, err := req.Normalized()
	if err := cmp.Or(roles.Require(ctx, roles.Administer, ""), err); err != nil {
		return err
	}

	return c.Write(ctx, func(tx *store.Tx) error {
		old, exists := store.Get[*cluster.Policy](tx.Snapshot, spec.Stacks)
		switch {
		case exists && reflect.DeepEqual(old.Spec, spec):
			return nil
		case cmp.Or(old, &cluster.Policy{}).Version.Index != req.Version:
			return errdefs.ErrConflict.WithMessage("policy " + spec.Stacks + " has changed meanwhile: try again")
		}

		if err := policy.CheckNew(tx.Snapshot, &spec); err != nil {
			return err
		}

		if exists {
			tx.Write(store.PutSpec(&cluster.Policy{Meta: old.Meta, Spec: spec}))
			return nil
		}
		return createPolicy(tx, spec)
	})
}

func createPolicy(tx *store.Tx, spec cluster.PolicySpec) error {
	if err := checkRoom[*cluster.Policy](tx, "policies", maxPolicies); err != nil {
		return err
	}

	tx.Write(store.Create(&cluster.Policy{Spec: spec}))
	return nil
}

// RemovePolicy removes the policy with the pattern. Services keep its settings until their next update.
func (c *Control) RemovePolicy(ctx context.Context, stacks string) error {
	if err := roles.Require(ctx, roles.Administer, ""); err != nil {
		return err
	}

	return c.Write(ctx, func(tx *store.Tx) error {
		p, ok := store.Get[*cluster.Policy](tx.Snapshot, stacks)
		if !ok {
			return errdefs.ErrNotFound.WithMessage(fmt.Sprintf("there is no policy %q: see 'shoal policy ls'", stacks))
		}

		tx.Write(store.Delete(p))
		return nil
	})
}

// admitUpdate brings an updated service under its policy. One that is only scaled down is left as it is, so that
// making room is always possible and restarts nothing.
func admitUpdate(ctx context.Context, snap *store.Snapshot, s, old *cluster.Service, opts UpdateOptions) error {
	if roles.Require(ctx, roles.Deploy, s.Spec.Labels[cluster.LabelStack]) != nil {
		return nil // the fence refuses the update, and tells nothing of that stack's policy
	}

	unscaled := s.Spec
	unscaled.Mode = old.Spec.Mode
	isDeploy := opts.IfChanged // whose repetition must find nothing left to do
	if !isDeploy && s.ConcurrentTasks() < old.ConcurrentTasks() && SameSpec(unscaled, old.Spec) {
		return nil
	}
	return policy.Admit(snap, s)
}

// checkQuota is [policy.CheckQuota] for a person who may know the answer. The fence refuses all others.
func checkQuota(ctx context.Context, snap *store.Snapshot, s, old *cluster.Service) error {
	if roles.Require(ctx, roles.Deploy, s.Spec.Labels[cluster.LabelStack]) != nil {
		return nil
	}
	return policy.CheckQuota(snap, s, old)
}

// admitCommand returns the service from which a one-off command's task is made under its stack's policy.
func admitCommand(snap *store.Snapshot, inForce *cluster.Service) (*cluster.Service, error) {
	s := cluster.ShallowCopy(inForce)
	if err := policy.Admit(snap, s); err != nil {
		return nil, err
	}

	stack := s.Spec.Labels[cluster.LabelStack]
	cost := policy.Cost(policy.For(snap, stack), &s.Spec.TaskTemplate)
	return s, policy.CheckRoom(snap, stack, "a one-off command of "+s.Spec.Name, cost)
}

// policyWarnings tells that an update changes more than the user has asked for. old may be nil.
func policyWarnings(snap *store.Snapshot, s, old *cluster.Service) []string {
	if old == nil {
		return nil
	}

	p := policy.For(snap, s.Spec.Labels[cluster.LabelStack])
	hasSameTerms := s.Spec.Labels[cluster.LabelPolicy] == old.Spec.Labels[cluster.LabelPolicy]
	gainsHostPaths := len(cluster.HostPathsOf(&s.Spec.TaskTemplate)) > 0 &&
		policy.FindUnrestricted(p, &old.Spec.TaskTemplate) != ""

	switch {
	case hasSameTerms && !gainsHostPaths:
	case p == nil:
		return []string{fmt.Sprintf("service %s also loses the settings of its former policy", s.Spec.Name)}
	case !SameSpec(policy.Fill(p, old.Spec), old.Spec):
		return []string{fmt.Sprintf("service %s also gets the settings of policy %s", s.Spec.Name, p.Stacks)}
	}
	return nil
}

// FindPoliciesLeftBehind returns a loss for each policy that a stack with these specs escapes by a rename. snap is the
// cluster state without them.
func FindPoliciesLeftBehind(
	ctx context.Context, snap *store.Snapshot, specs rollout.Specs,
) (found []destructive.Change) {
	var named []string
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		spec := new(specs[name])
		left := policy.FindLeftBehind(snap, spec)
		if left == nil || slices.Contains(named, left.Stack) || !visible.To(ctx).SeesStack(left.Stack) {
			continue
		}

		stack := spec.Labels[cluster.LabelStack]
		named, found = append(named, left.Stack), append(found, destructive.Change{
			Code: check.EscapedPolicy,
			Kind: shoalapi.AllowRestrictions,
			Text: fmt.Sprintf("%s takes over volume %s from stack %s, whose policy %s does not cover the new name, "+
				"and whose operators keep their roles", name, left.Volume, left.Stack, left.Policy.Stacks),
			Advice: "first give stack " + stack + " the same policy: see 'shoal policy ls'",
		})
	}
	return found
}
