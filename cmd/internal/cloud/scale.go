package cloud

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"shoal.dev/shoal/internal/lib/text"
)

// Scale adds and deletes servers until the swarm has the wanted size. A role that is missing in wanted keeps its
// number. serverType is empty for the provider's choice.
func (o *Operator) Scale(ctx context.Context, wanted Size, serverType string) error {
	return o.explain(ctx, o.runScale(ctx, wanted, serverType))
}

func (o *Operator) runScale(ctx context.Context, wanted Size, serverType string) error {
	if err := wanted.Check(); err != nil {
		return err
	}
	if err := o.surveyWorking(ctx); err != nil {
		return err
	}

	size := o.inventory.SettledSize()
	maps.Copy(size, wanted)
	if size[Manager]%2 == 0 {
		return fmt.Errorf("the swarm %s has %s: add --managers with 1, 3 or 5",
			o.Name, text.Count(size[Manager], "manager"))
	}

	p, err := o.planPurchase(ctx, Order{Size: size}, serverType)
	if err != nil {
		return err
	}

	leaving := o.chooseLeaving(size)
	isLeaving := func(s Server) bool { return hasServer(leaving, s.ID) }
	if strays := slices.DeleteFunc(o.listStrays(), isLeaving); len(strays) > 0 {
		o.addToPlan("add %s to the swarm", text.List(listNames(strays)))
	}
	if err := o.planRetirements(ctx, leaving, p.notes); err != nil {
		return err
	}
	if err := o.checkNothingIsPinned(ctx, leaving); err != nil {
		return err
	}
	if goesOn, err := o.begin(ctx, "Go on?", ""); !goesOn {
		return err
	}

	if err := o.buy(ctx, p.order); err != nil {
		return err
	}
	if err := o.enlist(ctx, slices.DeleteFunc(o.listStrays(), isLeaving)); err != nil {
		return err
	}
	if err := o.keepSuccessors(ctx, leaving); err != nil {
		return err
	}
	if err := o.retireAll(ctx, leaving); err != nil {
		return err
	}
	if err := o.Provider.RecordSize(ctx, o.Name, size); err != nil {
		return err
	}

	o.say("The swarm %s has %s and %s.",
		o.Name, text.Count(size[Manager], "manager"), text.Count(size[Worker], "worker"))
	return nil
}

// chooseLeaving returns the servers beyond a size, in the order in which they go.
func (o *Operator) chooseLeaving(size Size) (leaving []Server) {
	servers := o.inventory.Live()
	slices.Reverse(servers) // among equals, the newest goes first
	slices.SortStableFunc(servers, func(a, b Server) int {
		return cmp.Compare(o.rankForKeeping(a), o.rankForKeeping(b))
	})

	left := o.inventory.Size()
	for _, s := range servers {
		if left[s.Role] > size[s.Role] {
			leaving = append(leaving, s)
			left[s.Role]--
		}
	}
	return leaving
}

// rankForKeeping is lowest for the server that the swarm misses least. A retirement begins with a drain, so a repeated
// command chooses the same server again.
func (o *Operator) rankForKeeping(s Server) int {
	switch n, isMember := o.nodeOf(s); {
	case !isMember:
		return 0
	case !n.IsReady:
		return 1
	case n.IsDrained:
		return 2
	case len(n.Volumes) > 0:
		return 5
	case o.inventory.isPendingSuccessor(s):
		return 3
	}
	return 4
}

// keepSuccessors ends the unfinished replacements whose two servers both stay.
func (o *Operator) keepSuccessors(ctx context.Context, leaving []Server) error {
	for _, s := range o.inventory.Live() {
		old, isPending := o.inventory.Find(s.Labels[LabelReplaces])
		if !isPending || hasServer(leaving, s.ID) || hasServer(leaving, old.ID) {
			continue
		}
		if err := o.Provider.SetLabel(ctx, s, LabelReplaces, ""); err != nil {
			return err
		}
	}
	return nil
}

func (o *Operator) retireAll(ctx context.Context, leaving []Server) error {
	if err := o.steerAway(ctx, leaving...); err != nil {
		return err
	}

	for _, s := range leaving {
		if err := o.retire(ctx, s, o.manager, false); err != nil {
			return err
		}
	}
	return o.forgetRetired(ctx)
}

// checkNothingIsPinned refuses to delete the only servers on which a service may run.
func (o *Operator) checkNothingIsPinned(ctx context.Context, leaving []Server) error {
	var nodes []Node
	for _, s := range leaving {
		if n, isMember := o.nodeOf(s); isMember {
			nodes = append(nodes, n)
		}
	}

	pinned, err := o.Swarm.ListPinned(ctx, nodes)
	if err != nil || len(pinned) == 0 {
		return err
	}
	return fmt.Errorf("no server that stays meets the placement constraints of %s:\n"+
		"change the constraints, or the labels of a node that stays", text.List(pinned))
}
