package stack

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/destructive"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/apierr"
)

// maxInputsSize bounds the bytes of the inputs in a stack's record, which every move of a rollout writes.
const maxInputsSize = 64 << 10

// ProtectStack turns the protection of a stack on or off.
func (c *Controller) ProtectStack(ctx context.Context, name string, p shoalapi.Protection) error {
	m, err := c.control.ManagerFor(ctx, roles.Deploy, name)
	if err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		stack := history.LoadStack(tx.Snapshot, name)
		exists := stack.IsProtected || len(stack.Outcomes) > 0 || len(tx.StackServices(name)) > 0
		switch {
		case !exists:
			return apierr.NotFound("stack", name)
		case stack.IsProtected == p.IsProtected:
			return nil
		case tx.Preview(name) != nil:
			return apierr.Refusal("%s is a preview, which the swarm removes by itself: protect its parent instead",
				name)
		}

		stack.IsProtected = p.IsProtected
		history.PutStack(tx, stack)

		action := "protect"
		if !p.IsProtected {
			action = "unprotect"
		}
		audit.WriteForStack(ctx, tx, name, action, "")
		return nil
	})
}

// checkDestructive compares a stack with the specs that a submission gives it, and reports or refuses its destructive
// changes and the addresses that it opens. before is the cluster state without the submission, and d has all of it. It
// returns the writes of the locks.
func (d draft) checkDestructive(
	ctx context.Context,
	sub *submission,
	before *store.Snapshot,
	specs rollout.Specs,
	drifted *drift.Report,
	adoptions []cluster.VolumeRequest,
) (locks []store.Change, _ error) {
	// An image update changes only digests, and a comparison nothing.
	if sub.cause == transition.ImageUpdate || sub.cause == transition.Comparison {
		return nil, nil
	}

	stack, deployed := history.LoadStack(before, sub.stack), listSpecsInForce(before, sub.stack)
	had := control.DescribeStack(ctx, before, sub.stack, deployed)
	has := control.DescribeStack(ctx, d.State(), sub.stack, specs)
	had.Inputs, has.Inputs = stack.InputsInForce(), sub.Inputs
	has.Leftovers, has.Declared = sub.leftovers, sub.Keep
	has.IsFromGit = sub.Commit != nil
	has.MayLackMounts = d.Manager.IsFork() && sub.IsUnfinished
	had.Stored = before.VariablesForDeploy(sub.stack).Variables
	has.Stored = d.State().VariablesForDeploy(sub.stack).Variables
	if d.State().Preview(sub.stack) != nil { // its volumes are copies, which name services that have yet to run
		had.Volumes = nil
	}
	if !stack.IsProtected { // whoever removes a variable may not know that the file has a default for it
		had.Inputs = sub.withoutRemovedVariables(had.Inputs)
	}

	found := append(destructive.OmittedFiles(sub.OmittedFiles), destructive.MissingFiles(sub.MissingFiles)...)
	found = append(found, destructive.AddedFiles(sub.AddedFiles)...)
	found = append(found, sub.findOtherProjects(ctx, before)...)
	found = append(found, sub.findStaleBinds(ctx, before, deployed, specs)...)
	found = append(found, destructive.Compare(had, has)...)
	for _, old := range before.StackServices(sub.stack) {
		if spec, stays := specs[old.Spec.Name]; stays {
			found = append(found, control.FindWritersAtStart(ctx, before, old, &spec)...)
		}
	}

	opened, locks := sub.judgeLocks(ctx, before, d.State())
	found = append(found, opened...)
	found = append(found, control.FindPoliciesLeftBehind(ctx, before, specs)...)
	found = append(found, drifted.FindReopened(deployed, specs)...)
	found = append(found, findChangedKeys(before, d.State(), specs)...)
	found = append(found, d.findLockouts(ctx, sub, before, adoptions)...)
	judged := destructive.Judge(sub.caller, sub.adaptForRestore(found, before, d.State()))
	sub.out.Findings = append(sub.out.Findings, judged...)

	switch {
	case sub.ListsLosses && d.Manager.IsFork():
		return nil, nil
	case sub.OnlyRepeats && len(judged) > 0: // the client has had no chance to ask
		return nil, apierr.Refusal("that is not the live revision of stack %s", sub.stack)
	}
	return locks, sub.caller.RefuseDestructive(sub.stack, judged, "If you mean it, add")
}

// findChangedKeys finds the secrets that a removal has kept for the stack's data, and that get other values.
func findChangedKeys(before, after *store.Snapshot, specs rollout.Specs) (found []destructive.Change) {
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		c := specs[name].TaskTemplate.ContainerSpec
		if _, exists := before.ServiceByName(name); exists || c == nil ||
			!slices.ContainsFunc(c.Mounts, cluster.HoldsData) {
			continue
		}

		for _, ref := range c.Secrets {
			kept, exists := before.SecretByName(ref.SecretName)
			if !exists || kept.Spec.Labels[cluster.LabelKept] == "" {
				continue
			}

			had, hadData := store.Get[*cluster.SecretData](before, kept.ID)
			has, hasData := store.Get[*cluster.SecretData](after, ref.SecretID)
			if hadData && hasData && !bytes.Equal(had.Data, has.Data) {
				found = append(found, destructive.ChangedSecret(name, ref.SecretName))
			}
		}
	}
	return found
}

// listSpecsInForce returns the specs with which a stack's replicas run.
func listSpecsInForce(snap *store.Snapshot, stack string) rollout.Specs {
	specs := rollout.Specs{}
	for _, s := range snap.StackServices(stack) {
		specs[s.Spec.Name] = *cmp.Or(s.SpecInForce(), &s.Spec)
	}
	return specs
}

// offerPrune adds a remedy to the refusal of a port that a service holds which is not part of the submission. A renamed
// service meets that refusal.
func (s *submission) offerPrune(err error) error {
	taken, isTaken := errors.AsType[control.PortTakenError](err)
	if !isTaken || s.Prune || !slices.Contains(s.leftovers, taken.Owner) {
		return err
	}

	return &check.RefusalError{Err: err, Findings: []shoalapi.PlanFinding{s.caller.Judge(shoalapi.PlanFinding{
		Code:   check.LeftoverPort,
		Text:   taken.Owner + " is not part of this deploy",
		Remedy: shoalapi.Remedy{Action: shoalapi.ActionPrune, Targets: []string{taken.Owner}},
	})}}
}

// withoutRemovedVariables returns the inputs without the stored variables that the user removes on purpose.
func (s *submission) withoutRemovedVariables(inputs *cluster.Inputs) *cluster.Inputs {
	if inputs == nil || s.VariableChange == nil {
		return inputs
	}

	isRemoved := func(name string) bool { return slices.Contains(s.VariableChange.Remove, name) }
	kept := &cluster.Inputs{Origin: inputs.Origin}
	for _, v := range inputs.Variables {
		if !isRemoved(v.Name) {
			kept.Variables = append(kept.Variables, v)
		}
	}
	for _, f := range inputs.EnvFiles {
		f.Names = slices.DeleteFunc(slices.Clone(f.Names), isRemoved)
		kept.EnvFiles = append(kept.EnvFiles, f)
	}
	return kept
}

// recordInputs gives the stack's latest outcome the inputs of its submission. If that has none, those in force stay.
func (d draft) recordInputs(sub *submission, stack *cluster.Stack, inForce *cluster.Inputs) {
	next := cmp.Or(sub.Inputs, inForce)
	if inForce != nil && len(next.Origin.Remotes) == 0 { // an edit in the console does not make it another project
		next = new(*next)
		next.Origin = inForce.Origin
	}
	if encoded, _ := json.Marshal(next); len(encoded) > maxInputsSize { // it is plain data
		sub.report(check.LargeRevision,
			"the names of the stack's variables exceed %d KB, so the next deploy cannot notice a missing one",
			maxInputsSize>>10)
		next = &cluster.Inputs{}
	}

	// One earlier set stays, which applies again if this revision is rolled back automatically.
	stack.Latest().Inputs = nil
	earlier := stack.InputsInForce()
	for i, o := range stack.Outcomes {
		if o.Inputs != earlier {
			stack.Outcomes[i].Inputs = nil
		}
	}
	stack.Latest().Inputs = next
}
