package losses

import (
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// Guide ends every refusal.
const Guide = "Guide: shoal docs protect"

// maxRefused is how many losses one refusal states.
const maxRefused = 10

// widerKinds maps a kind to the one that includes it.
var widerKinds = map[string]string{
	shoalapi.AllowEmptyValues: shoalapi.AllowInputs,
	shoalapi.AllowNewPaths:    shoalapi.AllowData,
}

// Rules says how strictly one change of a stack is checked.
type Rules struct {
	IsProtected bool
	// Allow lists the kinds that the user accepts.
	Allow []string
	// RefusesSevere refuses severe losses of an unprotected stack, and Asks makes its other losses questions.
	RefusesSevere, Asks bool
}

// Judge returns a loss with its verdict.
func (r Rules) Judge(l Loss) shoalapi.Loss {
	allows := func(kind string) bool { return kind != "" && slices.Contains(r.Allow, kind) }

	judged := shoalapi.Loss{
		Kind:    l.Kind,
		Text:    l.Text,
		Advice:  l.Advice,
		Verdict: shoalapi.LossWarns,
	}
	switch {
	case l.OnlyWarns, allows(l.Kind), allows(widerKinds[l.Kind]):
	case r.IsProtected, l.HarmsProtected, l.IsFromNewRules, l.IsSevere && r.RefusesSevere:
		judged.Verdict = shoalapi.LossRefused
	case r.Asks:
		judged.Verdict = shoalapi.LossAsks
	}
	return judged
}

// Refusal returns a FailedPrecondition error that states the refused losses of a stack, or nil if there are none.
// howToAllow is the sentence that --allow completes.
func (r Rules) Refusal(stack string, judged []shoalapi.Loss, howToAllow string) error {
	refused := slices.DeleteFunc(slices.Clone(judged), func(l shoalapi.Loss) bool {
		return l.Verdict != shoalapi.LossRefused
	})
	if len(refused) == 0 {
		return nil
	}

	lines := []string{"a safety check refuses this change:"}
	if r.IsProtected {
		lines[0] = "stack " + stack + " is protected, and refuses this change:"
	}

	lines = append(lines, List(refused))

	var kinds []string
	for _, l := range refused {
		kinds = append(kinds, l.Kind)
	}
	if !slices.Contains(kinds, "") {
		lines = append(lines, howToAllow+" --allow "+strings.Join(sortedSet(kinds), ","))
	}

	return errdefs.ErrFailedPrecondition.WithMessage(strings.Join(append(lines, Guide), "\n"))
}

// List returns the lines of a refusal that state its losses, each with its advice.
func List(refused []shoalapi.Loss) string {
	var lines []string
	for _, l := range refused[:min(len(refused), maxRefused)] {
		lines = append(lines, wrap(l.Text+":", "- "), wrap(l.Advice, "  "))
	}
	if more := len(refused) - maxRefused; more > 0 {
		lines = append(lines, fmt.Sprintf("- and %d more", more))
	}
	return strings.Join(lines, "\n")
}

func wrap(sentence, indent string) string {
	return text.Fill(strings.SplitAfter(text.Printable(sentence), " "), indent, "  ")
}
