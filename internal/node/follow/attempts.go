package follow

import (
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// maxNames limits each list of names in an attempt's record.
const maxNames = 100

// recordAttempt copies the result in a record's status to the deploy's entry among its attempts.
func (d *deploy) recordAttempt(record *cluster.Follow) {
	// A server that keeps failing the fetch must not push the real attempts out of the list.
	tried := record.Status.Tried
	hasBegun := d.isFetched || tried.State.Ended()
	if !hasBegun {
		return
	}

	if record.LastAttempt().ID != d.attempt.ID {
		record.SupersedeAttempts(d.attempt.StartedAt)
		excess := max(len(record.Attempts)+1-cluster.MaxFollowAttempts, 0)
		record.Attempts = append(record.Attempts[excess:], d.attempt)
	}

	old, a := record.LastAttempt(), d.attempt
	a.Result = tried
	a.Result.Warnings = "" // the log has them

	// A commit that does not change the stack shares an earlier attempt's result, and what goes with that.
	for _, source := range record.Attempts {
		if d.sharesResult && source.Result.State == tried.State && source.Result.At.Equal(tried.At) {
			a.Address, a.NeedsAllow = source.Address, source.NeedsAllow
		}
	}

	isNews := old.Result.State == "" || old.Result.State.Ended() != tried.State.Ended()
	a.IsReportDue = record.Spec.Report != "" && (old.IsReportDue || isNews)
	record.Attempts[len(record.Attempts)-1] = a
}

// limitNames makes names from a child fit for a record.
func limitNames(names []string) (limited []string) {
	for _, name := range names[:min(len(names), maxNames)] {
		limited = append(limited, cluster.AlertText(name))
	}
	return limited
}

// claimAllowance returns what `stack sync --allow` permits to a commit. Any other commit ends the permission.
func claimAllowance(s *cluster.FollowStatus, commit string) []string {
	isForOther := s.AllowCommit != "" && s.AllowCommit != commit
	if s.AllowOnce == "" || isForOther {
		s.AllowOnce, s.AllowCommit = "", ""
		return nil
	}

	s.AllowCommit = commit
	return strings.Split(s.AllowOnce, ",")
}

// hasGainedVariables reports whether the last commit has failed, and a variable that it lacked was stored since.
func hasGainedVariables(snap *store.Snapshot, record *cluster.Follow) bool {
	last := record.LastAttempt()
	if record.Status.Tried.State != cluster.FollowFailed || len(last.MissingVariables) == 0 {
		return false
	}

	stored := snap.VariablesForDeploy(record.ID)
	wasMissing := func(v cluster.Variable) bool { return slices.Contains(last.MissingVariables, v.Name) }
	return versionOf(stored) != last.Variables && slices.ContainsFunc(stored.Variables, wasMissing)
}

// versionOf returns the value for [cluster.FollowAttempt.Variables].
func versionOf(v *cluster.Variables) string { return strconv.FormatUint(v.Number, 10) }

// listHiddenValues returns what must not appear in the deploy's log: the stored variables, the generated secrets, and
// the keys and tokens for Git.
func (d *deploy) listHiddenValues() (values []string) {
	snap := d.follower.cfg.Store.Snapshot()
	stored := snap.VariablesForDeploy(d.record.ID)
	for _, v := range stored.Variables {
		values = append(values, v.Value)
	}
	for _, secret := range stored.Secrets {
		values = append(values, string(secret))
	}
	for _, name := range d.record.Spec.Secrets() {
		values = append(values, snap.SecretText(name))
	}
	return values
}
