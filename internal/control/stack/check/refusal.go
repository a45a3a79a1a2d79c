package check

import (
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// Guide ends the refusal of a destructive change.
const Guide = "Guide: shoal docs deploy-rules"

// maxListed is how many findings one refusal states.
const maxListed = 10

// RefusalError is the error of a request that findings have refused. The API returns them beside the message.
type RefusalError struct {
	Err      error
	Findings []shoalapi.PlanFinding
}

func (e *RefusalError) Error() string { return e.Err.Error() }
func (e *RefusalError) Unwrap() error { return e.Err }

// Refuse returns a [RefusalError] of the class FailedPrecondition.
func Refuse(message string, refused []shoalapi.PlanFinding) error {
	return &RefusalError{Err: errdefs.ErrFailedPrecondition.WithMessage(message), Findings: refused}
}

// RefuseFindings returns an error with a line for each refused finding, or nil if there are none.
func RefuseFindings(judged []shoalapi.PlanFinding) error {
	refused := shoalapi.FilterFindings(judged, refusal)
	if len(refused) == 0 {
		return nil
	}

	var lines []string
	for _, f := range refused {
		line := f.Text
		if f.Remedy.Text != "" {
			line += ": " + f.Remedy.Text
		}
		if f.Remedy.Allow != "" {
			line += ". If you mean it, add " + shoalapi.FormatAllowFlags([]string{f.Remedy.Allow})
		}
		lines = append(lines, line)
	}
	return Refuse(strings.Join(lines, "\n"), refused)
}

// RefuseDestructive returns an error that states the refused findings of a change to a stack, or nil if there are none.
// howToAllow is the sentence that --allow completes, or "" if the request has no such flag.
func (c Caller) RefuseDestructive(stack string, judged []shoalapi.PlanFinding, howToAllow string) error {
	refused := shoalapi.FilterFindings(judged, refusal)
	if len(refused) == 0 {
		return nil
	}

	lines := []string{"a safety check refuses this change:", List(refused)}
	if c.IsProtected {
		lines[0] = "stack " + stack + " is protected, and refuses this change:"
	}

	var locked []string
	var others []shoalapi.PlanFinding
	who := "first run"
	for _, f := range refused {
		if f.Remedy.Action == shoalapi.ActionUnlock {
			locked = append(locked, f.Remedy.Targets...)
		} else {
			others = append(others, f)
		}
		if f.Code == AdminLock {
			who = "first have an admin run"
		}
	}
	locked = slices.Compact(slices.Sorted(slices.Values(locked)))
	if len(locked) > 0 {
		lines = append(lines, "If you mean it, "+who+":", "  "+shoalapi.FormatUnlockCommand(stack, locked...))
	}

	values := shoalapi.ListAllowValues(others, refusal)
	if howToAllow != "" && len(values) > 0 && !slices.Contains(values, "") {
		lines = append(lines, howToAllow+" "+shoalapi.FormatAllowFlags(values))
	}
	return Refuse(strings.Join(append(lines, Guide), "\n"), refused)
}

// List returns the lines of a refusal that state its findings, each with the text of its remedy.
func List(refused []shoalapi.PlanFinding) string {
	var lines []string
	for _, f := range refused[:min(len(refused), maxListed)] {
		lines = append(lines, wrap(f.Text+":", "- "), wrap(f.Remedy.Text, "  "))
	}
	if more := len(refused) - maxListed; more > 0 {
		lines = append(lines, fmt.Sprintf("- and %d more", more))
	}
	return strings.Join(lines, "\n")
}

func wrap(sentence, indent string) string {
	return text.Fill(strings.SplitAfter(text.Printable(sentence), " "), indent, "  ")
}
