package cluster

import (
	"slices"
	"time"
)

// MaxFollowAttempts is the number of attempts that a [Follow] keeps.
const MaxFollowAttempts = 10

// FollowAttempt is one try at deploying a commit. Its log is on the managers' disks.
type FollowAttempt struct {
	ID        string
	StartedAt time.Time
	// NodeID is the manager that ran the attempt.
	NodeID string
	Result FollowResult

	// MissingVariables names the variables that the commit uses, and that have neither a value nor a default.
	MissingVariables []string `json:",omitempty"`
	// Variables identifies the version of the stack's stored variables when the attempt began.
	Variables string `json:",omitempty"`
	// NeedsAllow lists the kinds of destructive change for which a safety check has refused the commit.
	NeedsAllow []string `json:",omitempty"`

	// Address is the URL of the deployed site, if the stack has one.
	Address string `json:",omitempty"`
	// IsReportDue means that the Git host has yet to get this attempt's commit status.
	IsReportDue bool `json:",omitempty"`
}

// LastAttempt returns the newest attempt, or the zero value.
func (f *Follow) LastAttempt() FollowAttempt {
	if len(f.Attempts) == 0 {
		return FollowAttempt{}
	}
	return f.Attempts[len(f.Attempts)-1]
}

// FindAttempt returns the index of an attempt in Attempts, or -1.
func (f *Follow) FindAttempt(id string) int {
	return slices.IndexFunc(f.Attempts, func(a FollowAttempt) bool { return a.ID == id })
}

// SupersedeAttempts ends the attempts that have no result. It copies Attempts, so f may be a shallow copy of a record.
func (f *Follow) SupersedeAttempts(now time.Time) {
	f.Attempts = slices.Clone(f.Attempts)
	for i := range f.Attempts {
		if a := &f.Attempts[i]; !a.Result.State.Ended() {
			a.Result.State, a.Result.At = FollowSuperseded, now
			a.IsReportDue = f.Spec.Report != ""
		}
	}
}
