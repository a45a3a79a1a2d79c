package takeover

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

var errChanged = errors.New("something has changed since the plan: run the command again for a new one")

// run moves the groups that the user has agreed to, one after another, until one fails.
func (t *takeover) run(ctx context.Context) error {
	var all []*group
	err := t.retry(ctx, func(ctx context.Context) (err error) {
		all, err = t.findGroups(ctx)
		return err
	})
	if err != nil {
		return err
	}

	groups := slices.DeleteFunc(slices.Clone(all), func(g *group) bool {
		return !slices.Contains(t.request.Agreed, g.fingerprint())
	})
	if len(groups) != len(t.request.Agreed) {
		return errChanged
	}

	_ = t.retryCopy(ctx, t.carrier.Tidy) // what stays does no harm to this run
	if t.request.Undo {
		err = t.retry(ctx, t.machines.freeSockets)
	} else {
		err = t.machines.addSettings(ctx, t.retry)
	}
	if err != nil {
		return err
	}

	for _, g := range groups {
		if len(groups) > 1 {
			t.say("Moving %s.", g)
		}

		if err := t.runGroup(ctx, g); err != nil {
			return err
		}
	}

	staysInDocker := func(g *group) bool { return !g.isStored() && g.isInUse() }
	if !t.request.Undo && !slices.ContainsFunc(all, staysInDocker) {
		t.say("Docker runs nothing any more. To switch it off, run on each machine:")
		fmt.Fprintln(t.out, "  systemctl disable --now docker.service docker.socket")
		t.say("Then, for Docker's client and tools on the machines to reach Shoal:")
		fmt.Fprintln(t.out, "  shoal up --as-docker USER@HOST...")
	}

	return nil
}

// runGroup moves one group, and turns around if that fails.
func (t *takeover) runGroup(ctx context.Context, g *group) error {
	to := t.request.side()
	if !g.isStored() {
		if err := t.planAgain(ctx, g); err != nil {
			return err
		}
	}

	// An undo does not end in a Shoal that has never had the data.
	mayTurn := !t.request.Pause && (to == fleet.Shoal || g.progress != progress{To: fleet.Shoal, Step: stepStopping})
	failure := t.move(ctx, g, to, t.request.DiscardChanges)
	switch {
	case failure == nil && to == fleet.Shoal:
		t.say("To go back: shoal takeover --undo %s", g.arguments())
		return nil
	case failure == nil:
		t.say("Back in Docker: %s.", g)
		return nil
	case errors.Is(failure, errUnstored), ctx.Err() != nil:
		return halfway(g, failure)
	case g.progress.To != to:
		return fmt.Errorf("%s\nNothing was stopped in %s", fill(failure.Error(), "", ""), to.Other())
	case !mayTurn || g.progress.Step == stepDone:
		return halfway(g, failure)
	}

	t.say("Failed: %v.", failure)
	if g.progress == (progress{To: fleet.Shoal, Step: stepStarting}) {
		if err := t.checkReturn(ctx, g); err != nil {
			return fmt.Errorf("%w\nWith Docker's data:  shoal takeover --undo --discard-changes %s",
				halfway(g, err), g.arguments())
		}
	}

	t.say("Going back to %s.", to.Other())
	if err := t.move(ctx, g, to.Other(), false); err != nil {
		return halfway(g, fmt.Errorf("going back failed too: %w", err))
	}

	outcome := fmt.Sprintf("the move to %s failed, and %s runs %s again", to, to.Other(), g)
	return fmt.Errorf("%s\nTo look into such a failure where it happens, add --failure-action pause",
		fill(outcome, "", ""))
}

// checkReturn fails if bringing the data back to Docker is more than the user has agreed to.
func (t *takeover) checkReturn(ctx context.Context, g *group) error {
	var remarks fleet.Remarks
	err := t.retryCopy(ctx, func(ctx context.Context) (err error) {
		remarks, err = t.carrier.PlanReturn(ctx, g.Volumes)
		return err
	})
	if err != nil {
		return fmt.Errorf("going back failed too: %w", err)
	}

	remarks = slices.DeleteFunc(remarks, func(r fleet.Remark) bool { return r.Weight < fleet.Risk })
	if len(remarks) == 0 {
		return nil
	}

	t.printRemarks(remarks)
	return errors.New("going back needs your decision")
}

// planAgain chooses a new group's volumes. It fails on what a plan would refuse by now, such as a disk that the groups
// before it have filled.
func (t *takeover) planAgain(ctx context.Context, g *group) error {
	var remarks fleet.Remarks
	err := t.retryCopy(ctx, func(ctx context.Context) (err error) {
		remarks, err = t.planGroup(ctx, g)
		return err
	})
	if i := slices.IndexFunc(remarks, func(r fleet.Remark) bool { return r.Weight == fleet.Refusal }); i >= 0 {
		err = fmt.Errorf("%s: %s", remarks[i].Subject, remarks[i].Text)
	}
	if err != nil {
		return fmt.Errorf("%s\nNothing of %s was stopped in Docker", fill(err.Error(), "", ""), g)
	}

	return nil
}

// halfway returns the error for a group that is left between the sides, with the ways out.
func halfway(g *group, cause error) error {
	return fmt.Errorf("%s\n%s\nTo run it in Shoal:  shoal takeover %s\n"+
		"To run it in Docker: shoal takeover --undo %[3]s",
		fill(cause.Error(), "", ""), fill(describeProgress(g), "", ""), g.arguments())
}

// describeProgress says in a sentence where a group stands.
func describeProgress(g *group) string {
	switch p := g.progress; p.Step {
	case stepStopping:
		return fmt.Sprintf("The move of %s to %s is at the stop in %s, which has the data.", g, p.To, p.To.Other())
	case stepStarting:
		return fmt.Sprintf("The move of %s is at the start in %s, which has the data.", g, p.To)
	case stepDone:
		return fmt.Sprintf("%s runs %s.", p.To, g)
	}

	return fmt.Sprintf("Docker runs %s.", g)
}
