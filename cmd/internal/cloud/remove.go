package cloud

import (
	"context"
	"fmt"

	"shoal.dev/shoal/internal/lib/text"
)

// Remove deletes the swarm with all that the account has of it, and its context.
func (o *Operator) Remove(ctx context.Context) error { return o.explain(ctx, o.runRemove(ctx)) }

func (o *Operator) runRemove(ctx context.Context) error {
	if err := o.inspect(ctx); err != nil {
		return err
	}
	if !o.inventory.Exists {
		// The context stays, because the credentials may be those of another account.
		o.say("The account has nothing of the swarm %s. If you expected it here, check the region and the "+
			"credentials. Any context of that name stays until you run \"shoal context rm\".", o.Name)
		return nil
	}

	losses, err := o.findAllData(ctx)
	if err != nil {
		return err
	}

	for _, s := range o.inventory.Live() {
		o.addToPlan("delete the %s %s of type %s", s.Role, s.Name, s.Type)
	}
	for _, r := range o.inventory.Others {
		o.addToPlan("delete %s", r.Description)
	}
	if len(o.plan) == 0 {
		o.addToPlan("wait until its last servers are gone")
	}

	o.printPlan(o.describeForeign()...)
	if err := o.checkLosses(losses); err != nil {
		return err
	}
	if goesOn, err := o.begin(ctx, "To delete the swarm, type its name:", o.Name); !goesOn {
		return err
	}

	o.say("Deleting the swarm. This can take several minutes.")
	if err := o.Provider.Remove(ctx, o.Name); err != nil {
		return err
	}

	o.inventory, o.nodes = Inventory{}, nil
	o.say("Nothing of the swarm %s is left in the account.", o.Name)

	// The context goes last, because it tells a repeated command the account.
	o.hasBegun = false
	return o.Swarm.RemoveContext()
}

// findAllData describes the data on the swarm's servers. It fails if a stack is protected.
func (o *Operator) findAllData(ctx context.Context) (losses []string, err error) {
	inv := o.inventory
	if inv.IsBeingRemoved || inv.Purpose == ForDrill || len(inv.Live()) == 0 { // checked earlier, or only a copy
		return nil, nil
	}

	o.silence = o.connect(ctx)
	if o.silence != nil {
		loss := "all disks, which cannot be checked since the swarm does not answer: " + o.silence.Error()
		return []string{loss}, ctx.Err()
	}

	protected, err := o.Swarm.ListProtected(ctx)
	if err != nil {
		return nil, err
	}
	if len(protected) > 0 {
		return nil, fmt.Errorf("the swarm has protected stacks: %s\nTo delete it anyway, first run: "+
			"shoal stack unprotect %s", text.List(protected), protected[0])
	}

	for _, s := range inv.Live() {
		n, _ := o.nodeOf(s)
		for _, v := range n.Volumes {
			losses = append(losses, fmt.Sprintf("%s: volume %s (last backup: %s)", s.Name, v.Name, v.LastBackup))
		}

		stranded, err := o.findStranded(ctx, s)
		if err != nil {
			return nil, err
		}
		losses = append(losses, stranded...)
	}
	return losses, nil
}

// describeForeign names the nodes that outlast the removal.
func (o *Operator) describeForeign() (notes []string) {
	for _, m := range o.Report().Members {
		if m.Status == StatusForeign {
			notes = append(notes, "Node "+m.Node.Name+" is not a server of this swarm's, and is not deleted.")
		}
	}
	return notes
}
