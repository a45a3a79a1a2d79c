package view

import (
	"slices"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// describeFollow returns nil unless the stack is deployed from Git.
func (r Reader) describeFollow(stack string) *wire.Follow {
	f, ok := store.Get[*cluster.Follow](r.Records, stack)
	if !ok {
		return nil
	}

	seesValues := r.Person.May(roles.SeeValues, stack)
	redact := func(result cluster.FollowResult) cluster.FollowResult {
		if seesValues {
			return result
		}

		// The texts can quote a Compose file, or what a build has printed.
		return cluster.FollowResult{Commit: result.Commit, State: result.State, At: result.At}
	}

	out := &wire.Follow{
		Source:      f.Spec.Source(),
		Owner:       f.Owner.Name,
		Unfenced:    f.Spec.Unfenced,
		Tried:       redact(f.Status.Tried),
		Changed:     redact(f.Status.Changed),
		Stopped:     r.Records.FollowObstacle(f, r.Now),
		Unreachable: f.Status.Unreachable,
	}
	for _, a := range slices.Backward(f.Attempts) {
		out.Attempts = append(out.Attempts, wire.Attempt{
			ID:               a.ID,
			StartedAt:        a.StartedAt,
			Result:           redact(a.Result),
			MissingVariables: a.MissingVariables,
			NeedsAllow:       a.NeedsAllow,
		})
	}

	if seesValues {
		out.Spec = &f.Spec
		out.HostKey, out.OfferedHostKey = f.Status.HostKey, f.Status.OfferedHostKey
		out.ReportError = f.Status.ReportError
	}
	return out
}
