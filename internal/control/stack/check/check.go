// Package check has the one table that says what follows from a finding of a plan: a note, a warning, a question or a
// refusal. Planners only state what they have found, with a code. So the command line, the console and Git get the same
// answer to the same request.
package check

import (
	"slices"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Caller describes who asks for an operation.
type Caller struct {
	// IsDockerCommand means that the command is Swarm's, such as `stack rm`, and that scripts rely on it to go through.
	IsDockerCommand bool
	// IsProtected means that the stack is protected.
	IsProtected bool
	// TakesQuestions means that the stack is in the mode compose, and no preview. Docker's deploy asks nothing.
	TakesQuestions bool
	// Allow lists the values of --allow that the user has given.
	Allow []string
}

// Judge returns a finding with its severity. What the caller has allowed is only a warning.
func (c Caller) Judge(f shoalapi.PlanFinding) shoalapi.PlanFinding {
	row, isListed := table[f.Code]
	switch {
	case !isListed: // a missing row must not let a change pass
		f.Severity = refusal
	case c.allows(f.Remedy.Allow), c.allows(widerValues[f.Remedy.Allow]):
		f.Severity = warning
	case c.IsProtected:
		f.Severity = row.protected
	case c.IsDockerCommand:
		f.Severity = row.docker
	default:
		f.Severity = row.usual
	}

	switch {
	case f.Severity != mayAsk:
	case c.TakesQuestions:
		f.Severity = question
	default:
		f.Severity = warning
	}
	return f
}

// widerValues maps a value of --allow to the one that includes it.
var widerValues = map[string]string{
	shoalapi.AllowEmptyValues: shoalapi.AllowInputs,
	shoalapi.AllowNewPaths:    shoalapi.AllowData,
}

func (c Caller) allows(value string) bool { return value != "" && slices.Contains(c.Allow, value) }
