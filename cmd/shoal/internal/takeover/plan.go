package takeover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/carry"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/text"
)

// maxSubjectWidth is the widest subject for which a plan's second column moves.
const maxSubjectWidth = 24

// planGroup returns all remarks on a group's move, and chooses the volumes of a new one. It changes nothing.
func (t *takeover) planGroup(ctx context.Context, g *group) (remarks fleet.Remarks, err error) {
	to := t.request.side()
	switch {
	case !g.isStored():
		remarks, err = t.planCopies(ctx, g)
	case to == fleet.Shoal && g.progress == progress{To: fleet.Docker, Step: stepDone}:
		remarks.Add(fleet.Refusal, g.units()[0].Name, "is back in Docker, but not yet removed from Shoal: "+
			"first run 'shoal takeover --undo %s'", g.arguments())
		return remarks, nil
	case to == fleet.Shoal && g.progress.Step == stepStopping && g.progress.To == to:
		for _, name := range g.changed {
			remarks.Add(fleet.Refusal, name, "has another node, volume or image since the takeover began: "+
				"first run 'shoal takeover --undo %s'", g.arguments())
		}

		return remarks, nil
	case to == fleet.Shoal, !g.hasDataIn(fleet.Shoal):
		return nil, nil
	case t.request.DiscardChanges:
		for _, v := range g.Volumes {
			if !v.Move {
				remarks.Add(fleet.Note, v.Name, "goes back to its state at the takeover, on %s", v.Node)
			}
		}
	default:
		remarks, err = t.planReturn(ctx, g)
	}
	if err != nil {
		return nil, err
	}

	err = t.eachKind(g, func(k kind, members []*member) error {
		more, err := k.plan(ctx, members, to)
		remarks = append(remarks, more...)
		return err
	})

	return remarks, err
}

// hasDataIn reports whether a side has the true data of a stored group.
func (g *group) hasDataIn(side fleet.Side) bool {
	return (g.progress.To == side) != (g.progress.Step == stepStopping)
}

func (t *takeover) planCopies(ctx context.Context, g *group) (remarks fleet.Remarks, err error) {
	var uses []carry.Use
	for _, m := range g.Members {
		remarks, uses = slices.Concat(remarks, m.remarks, describeTool(m)), append(uses, m.uses...)
		if m.Image.Name == "" {
			continue
		}

		more, err := t.carrier.PlanImage(ctx, m.Image, t.login(ctx, m))
		if err != nil {
			return nil, fmt.Errorf("the image of %s: %w", m.Name, err)
		}

		remarks = append(remarks, more...)
	}

	more, err := t.planPorts(ctx, g)
	if err != nil {
		return nil, err
	}

	remarks = append(remarks, more...)
	g.Volumes, more, err = t.carrier.PlanVolumes(ctx, uses, t.request.Move)
	return append(more, remarks...), err
}

func (t *takeover) planReturn(ctx context.Context, g *group) (fleet.Remarks, error) {
	remarks, err := t.carrier.PlanReturn(ctx, g.Volumes)
	if err != nil {
		return nil, err
	}

	if err := t.checkStopped(ctx, g, fleet.Docker); err != nil && len(g.Volumes) > 0 {
		remarks.Add(fleet.Risk, g.units()[0].Name, "%v, and Shoal's data would replace what it has written there. "+
			"To keep Docker's instead, add --discard-changes", err)
	}

	return remarks, nil
}

// showPlan prints what the request would do, and notes the groups in it as agreed. It returns the weight of the
// heaviest remark. findLogin returns the client's login for an image.
func (t *takeover) showPlan(ctx context.Context, findLogin func(image string) string) (fleet.Weight, error) {
	all, err := t.findGroups(ctx)
	if err != nil {
		return 0, err
	}

	groups, err := chooseGroups(all, t.request)
	if err != nil {
		return 0, err
	}

	var printed fleet.Remarks
	for _, g := range groups {
		if g.isAt(t.request.side()) {
			if err := t.sayTaken(ctx, g); err != nil {
				return 0, err
			}

			continue
		}

		for _, m := range g.Members {
			if m.Image.Name != "" {
				t.request.Logins[m.Image.Name] = findLogin(m.Image.Name)
			}
		}

		remarks, err := t.planGroup(ctx, g)
		if err != nil {
			return 0, fmt.Errorf("planning the move of %s: %w", g, err)
		}

		t.say("%s", describeMove(g, t.request.side()))
		t.printRemarks(remarks)
		printed, t.request.Agreed = append(printed, remarks...), append(t.request.Agreed, g.fingerprint())
	}

	if len(t.request.Agreed) > 0 && !t.request.Undo {
		remarks, err := t.showRest(ctx, groups)
		if err != nil {
			return 0, err
		}

		printed = append(printed, remarks...)
	}

	heaviest := fleet.Note
	for _, r := range printed {
		heaviest = max(heaviest, r.Weight)
	}

	return heaviest, nil
}

// sayTaken tells of a group that is in Shoal. It fails if Docker runs a second copy.
func (t *takeover) sayTaken(ctx context.Context, g *group) error {
	t.say("Taken over already: %s.", g)
	err := t.checkStopped(ctx, g, fleet.Docker)
	if err == nil || errdefs.IsNotFound(err) { // Docker's swarm may be gone
		return nil
	}

	return fmt.Errorf("%s\nStop it there, or keep that copy: shoal takeover --undo --discard-changes %s",
		fill(fmt.Sprintf("%s has been taken over, but %v", g, err), "", ""), g.arguments())
}

// showRest prints the part of a takeover's plan that belongs to no group, and returns its remarks.
func (t *takeover) showRest(ctx context.Context, groups []*group) (fleet.Remarks, error) {
	for _, name := range t.request.Move {
		if !slices.ContainsFunc(groups, func(g *group) bool {
			return slices.ContainsFunc(g.Volumes, func(v carry.Volume) bool { return v.Name == name })
		}) {
			return nil, fmt.Errorf("--move %s: no volume of that name is taken over", name)
		}
	}

	for _, name := range t.request.Apart {
		if !slices.ContainsFunc(groups, func(g *group) bool { return g.isStored() || g.usesNetwork(name) }) {
			return nil, fmt.Errorf("--apart %s: nothing that is taken over uses a network of that name", name)
		}
	}

	var members []*member
	for _, g := range groups {
		members = append(members, g.Members...)
	}

	remarks, err := t.machines.planSettings(ctx, members)
	if len(remarks) > 0 {
		t.say("On the machines:")
		t.printRemarks(remarks)
	}

	t.say("Afterwards, a CI that still deploys to Docker starts a second copy there.")
	return remarks, err
}

func describeMove(g *group, to fleet.Side) string {
	counts := map[string]int{}
	var kinds []string
	for _, m := range g.Members {
		counts[m.Kind]++
		kinds = append(kinds, m.Kind)
	}

	kinds = slices.Compact(kinds)
	for i, k := range kinds {
		kinds[i] = text.Count(counts[k], k)
	}

	sentence := fmt.Sprintf("Moves to %s: %s, with %s.", to, g, text.List(kinds))
	switch {
	case g.isStored() && g.progress.Step != stepDone:
		sentence += " " + describeProgress(g)
	case len(g.reasons) > 0:
		sentence += fmt.Sprintf(" They share %s, and so move together.", listSome(g.reasons))
	}

	return sentence
}

// printRemarks prints two columns, with the heaviest remarks last.
func (t *takeover) printRemarks(remarks fleet.Remarks) {
	slices.SortStableFunc(remarks, func(a, b fleet.Remark) int {
		return cmp.Or(cmp.Compare(a.Weight, b.Weight), cmp.Compare(a.Subject, b.Subject))
	})

	width := 0
	for _, r := range remarks {
		if len(r.Subject) <= maxSubjectWidth {
			width = max(width, len(r.Subject))
		}
	}

	marks := map[fleet.Weight]string{fleet.Loss: "LOSS: ", fleet.Risk: "RISK: ", fleet.Refusal: "REFUSED: "}
	for _, r := range remarks {
		first := fill(r.Subject, "  ", "    ") + strings.Repeat(" ", max(0, width-len(r.Subject))+2)
		fmt.Fprintln(t.out, fill(marks[r.Weight]+r.Text, first, strings.Repeat(" ", width+4)))
	}
}

// checkWeight returns an error unless the flags allow a plan whose heaviest remark has this weight.
func checkWeight(heaviest fleet.Weight, yes, force bool) error {
	switch {
	case heaviest == fleet.Refusal:
		return errors.New("refused, and nothing was changed")
	case heaviest == fleet.Risk && !force:
		return errors.New("nothing was changed: to take the risk, add --force")
	case heaviest == fleet.Loss && yes && !force:
		return errors.New("nothing was changed: to accept the loss, add --force")
	}

	return nil
}
