package stacks

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/losses"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/text"
)

// settleInputs refuses a submission that has [operatorInput]s, unless it accepts exactly those. They are then the admin's.
func (d draft) settleInputs(ctx context.Context, sub *submission) error {
	if len(sub.inputs) == 0 {
		return nil
	}

	// Git deployments and image updates run with no admin present, and a Git deployment stores its --allow.
	who, _ := roles.PersonFrom(ctx)
	kind := ""
	if who.Via != "git" && sub.cause != transition.ImageUpdate {
		kind = nameAcceptance(sub.inputs)
	}
	isAccepted := kind != "" && slices.Contains(sub.Allow, kind)
	verdict := shoalapi.LossRefused
	if isAccepted {
		verdict = shoalapi.LossWarns
		d.acceptInputs(ctx, sub)
	}

	var found []shoalapi.Loss
	for _, input := range sub.inputs {
		found = append(found, shoalapi.Loss{
			Kind:    kind,
			Text:    input.origin + ", and " + input.effect,
			Advice:  input.advice,
			Verdict: verdict,
		})
	}

	switch {
	case sub.ListsLosses && d.m.IsFork(): // also accepted ones, since the console compares its plans before and after
		sub.out.Losses = append(sub.out.Losses, found...)
		return nil
	case isAccepted:
		return nil
	}

	conclusion := "Nothing was changed. Once you have checked this, add --allow " + kind
	switch {
	case kind == "":
		conclusion = "Nothing was changed, since no admin is present to accept this."
	case slices.ContainsFunc(sub.Allow, shoalapi.IsAcceptance):
		conclusion = "These inputs are not the ones that you have accepted, so check them again.\n" + conclusion
	}
	return refusal("an operator's input would take effect with an admin's rights:\n%s\n%s\nGuide: shoal docs team",
		losses.List(found), conclusion)
}

// explainToOperator adds the likely cause to the refusal of an operator's submission. One stored value that shapes an
// admin-only service makes every deploy fail, also of other changes.
func (s *submission) explainToOperator(snap *store.Snapshot, err error) error {
	if !errdefs.IsPermissionDenied(err) || !s.isFromFiles() || s.Variables == nil {
		return err
	}

	var names []string
	for _, v := range s.listReadVariables(snap) {
		names = append(names, v.String())
	}
	if len(names) == 0 {
		return err
	}

	hint := fmt.Sprintf("If the cause is what operators have stored for %s, undo that with 'shoal env set --no-deploy' or "+
		"'shoal env rm --no-deploy', or ask an admin to deploy the stack.", text.ListSome(names, 10))
	return fmt.Errorf("%w\n%s", err, text.Fill(strings.SplitAfter(hint, " "), "", ""))
}

// nameAcceptance returns the value of --allow that accepts these inputs, and no other version of them. So an operator
// cannot swap one after the admin has looked, and a script cannot accept in advance.
func nameAcceptance(inputs []operatorInput) string {
	var versions []string
	for _, input := range inputs {
		versions = append(versions, input.version)
	}

	slices.Sort(versions)
	return fmt.Sprintf("%s%.6x", shoalapi.AcceptancePrefix, sha256.Sum256([]byte(strings.Join(versions, "\n"))))
}

func (d draft) acceptInputs(ctx context.Context, sub *submission) {
	who, _ := roles.PersonFrom(ctx)
	admin := control.NewInputAuthor(ctx, d.snapshot())

	var entries []cluster.Audit
	for _, input := range sub.inputs {
		if input.accept != nil && admin != nil {
			d.put(func(tx *store.Tx) { input.accept(tx, admin) })
		}

		entries = append(entries, cluster.Audit{
			Action: "accept",
			Object: cluster.KindStack,
			Name:   sub.stack,
			Stack:  sub.stack,
			Detail: input.origin,
		})
	}
	d.put(func(tx *store.Tx) { audit.Write(tx, who, entries...) })
}
