package shoalapi

import "slices"

// PlanFinding is something that a person should know before an operation on a stack begins.
type PlanFinding struct {
	// Code names the cause for programs, such as "protected-stack".
	Code     FindingCode
	Severity Severity
	// Text states the finding in plain sentences. It quotes no secret.
	Text   string
	Remedy Remedy `json:"Remedy,omitzero"`
}

// IsDestructive reports whether the finding is about something that the change takes away, so that a user may have to
// decide on it.
func (f PlanFinding) IsDestructive() bool {
	return f.Remedy.Allow != "" || f.Remedy.Action == ActionPrune || f.Severity == SeverityRefusal
}

// FilterFindings returns the findings that have one of the severities.
func FilterFindings(all []PlanFinding, severities ...Severity) []PlanFinding {
	return slices.DeleteFunc(slices.Clone(all), func(f PlanFinding) bool {
		return !slices.Contains(severities, f.Severity)
	})
}

// ListAllowValues returns the sorted values of --allow that accept the findings of a severity. The first is "" if no
// value accepts one of those findings.
func ListAllowValues(all []PlanFinding, severity Severity) (values []string) {
	for _, f := range FilterFindings(all, severity) {
		values = append(values, f.Remedy.Allow)
	}

	slices.Sort(values)
	return slices.Compact(values)
}

// ErrorResponse is the body of a failed request. It adds to Docker's the findings for which a change was refused.
type ErrorResponse struct {
	Message  string        `json:"message"`
	Findings []PlanFinding `json:",omitempty"`
}

// FindingCode is the cause of a [PlanFinding].
type FindingCode string

// Severity is what follows from a [PlanFinding].
type Severity string

// The values of [Severity].
const (
	SeverityNote     Severity = "note"     // it is part of the plan
	SeverityWarning  Severity = "warning"  // it is allowed, or the stack asks no questions
	SeverityQuestion Severity = "question" // a client asks its user if it can, and otherwise warns
	SeverityRefusal  Severity = "refused"  // the operation does not begin
)

// Remedy says how to avoid or accept a [PlanFinding]. The command line words it as a flag or a command, and the console
// as a button.
type Remedy struct {
	// Text is a sentence of advice. Beside an Action it may name that action's command, so the console shows only the
	// button, if it has one.
	Text string `json:",omitempty"`
	// Allow is the value of --allow that accepts the finding.
	Allow string `json:",omitempty"`
	// Action is another request that settles the finding, and Targets has the names of its objects.
	Action  RemedyAction `json:",omitempty"`
	Targets []string     `json:",omitempty"`
}

// RemedyAction is a request that a [Remedy] offers.
type RemedyAction string

// The values of [RemedyAction].
const (
	ActionUnprotect    RemedyAction = "unprotect"     // end the protection of a stack
	ActionDeploy       RemedyAction = "deploy"        // deploy services from the stack's files
	ActionPrune        RemedyAction = "prune"         // also remove the services that have left the files
	ActionPull         RemedyAction = "pull"          // deploy with the current images of the tags
	ActionOpenHistory  RemedyAction = "open-history"  // choose a revision or a restore point of a stack
	ActionRunJob       RemedyAction = "run-job"       // run a job
	ActionRemoveSecret RemedyAction = "remove-secret" // delete a secret

	ActionStoreVariables   RemedyAction = "store-variables"    // store values as the stack's variables
	ActionRotateSecret     RemedyAction = "rotate-secret"      // give a secret a new value on purpose
	ActionRollBackWithData RemedyAction = "rollback-with-data" // take a stack's code and data back
	ActionRemoveVariables  RemedyAction = "remove-variables"   // delete a stack's stored variables
	ActionEndRestriction   RemedyAction = "end-restriction"    // end a kept restriction; the targets are it and its stack
	ActionUnlock           RemedyAction = "unlock"             // unlock the target, which the request itself cannot
	ActionEndMaintenance   RemedyAction = "end-maintenance"    // end a stack's maintenance
)
