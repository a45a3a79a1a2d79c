package control

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
)

// AddSafePolicies gives the safe policy to the stacks that somebody is about to deploy with these grants. Call it in
// the transaction that grants them, before that write. It never changes a policy.
//
// choice is the admin's. Without one, a stack gets the policy only if it is new and has no operator yet, so that no
// running service meets new limits, and a later grant does not undo a choice against the policy.
func AddSafePolicies(tx *store.Tx, grants []cluster.Grant, choice *bool) error {
	isAsked := choice != nil && *choice
	if choice != nil && !isAsked {
		return nil
	}

	grants = slices.DeleteFunc(slices.Clone(grants), func(g cluster.Grant) bool {
		return g.Role() == cluster.RoleViewer || g.Role() == cluster.RoleVisitor
	})
	isForAllStacks := func(g cluster.Grant) bool { return g.PolicyPattern() == "" }
	if isAsked && (len(grants) == 0 || slices.ContainsFunc(grants, isForAllStacks)) {
		return invalidArgument("--safe-policy: give roles that deploy certain stacks,\n" +
			"such as operator:shop, operator:shop* or previewer:shop")
	}

	var nodes []swarm.Node
	for n := range store.List[*cluster.Node](tx.Snapshot) {
		nodes = append(nodes, n.Node)
	}

	for _, g := range grants {
		spec := cluster.SafePolicy(g.PolicyPattern(), nodes)
		isDefault := g.Role() == cluster.RoleOperator && !isForAllStacks(g) && isUnused(tx.Snapshot, &spec)
		if hasPolicy(tx.Snapshot, g) || (!isAsked && !isDefault) {
			continue
		}

		if err := createSafePolicy(tx, spec); err != nil {
			return fmt.Errorf("the safe policy for %s: %w\nTo choose other settings, use 'shoal policy set'", g, err)
		}
	}
	return nil
}

func createSafePolicy(tx *store.Tx, safe cluster.PolicySpec) error {
	spec, err := safe.Normalized()
	if err != nil {
		return err
	}
	if err := policy.CheckNew(tx.Snapshot, &spec); err != nil {
		return err
	}
	return createPolicy(tx, spec)
}

func hasPolicy(snap *store.Snapshot, g cluster.Grant) bool {
	for p := range store.List[*cluster.Policy](snap) {
		if p.Spec.CoversGrant(g) {
			return true
		}
	}
	return false
}

// isUnused reports whether none of a new policy's stacks has a service, data, an operator or a policy.
func isUnused(snap *store.Snapshot, spec *cluster.PolicySpec) bool {
	for s := range store.List[*cluster.Service](snap) {
		if spec.Covers(s.Spec.Labels[cluster.LabelStack]) {
			return false
		}
	}
	for v := range store.List[*cluster.Volume](snap) { // the policy could exclude the node that has it
		if _, stack := v.Subject(); spec.Covers(stack) {
			return false
		}
	}
	for f := range store.List[*cluster.Follow](snap) {
		if !f.Spec.Unfenced && spec.Covers(f.ID) {
			return false
		}
	}
	for p := range store.List[*cluster.Policy](snap) {
		if p.Spec.Overlaps(spec.Stacks) {
			return false
		}
	}

	// An operator of all stacks does not count, or one such role would turn the default off.
	operates := func(g cluster.Grant) bool {
		return g.Role() == cluster.RoleOperator && g.PolicyPattern() != "" && spec.Overlaps(g.PolicyPattern())
	}
	for a := range store.List[*cluster.Account](snap) {
		if slices.ContainsFunc(a.Grants, operates) {
			return false
		}
	}
	return true
}
