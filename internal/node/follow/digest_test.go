package follow

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestWhichCommitsChangeTheStack(t *testing.T) {
	const deployed, failed = cluster.FollowDeployed, cluster.FollowFailed
	for name, c := range map[string]struct {
		last, next string
		state      cluster.FollowState
		want       bool
	}{
		"the first commit":               {"", "a f 0", "", true},
		"a comment in the file":          {"a f 1", "a g 1", deployed, false},
		"a README after an upgrade":      {"a", "a f 0", deployed, false},
		"a change before an upgrade":     {"a", "b", deployed, true},
		"a README after a variable":      {"a f 1", "b f 2", deployed, false},
		"a change after a variable":      {"a f 1", "b g 2", deployed, true},
		"a variable after a failure":     {"a f 1", "b f 2", failed, true},
		"other specs for another reason": {"a f 1", "b f 1", deployed, true},
	} {
		status := &cluster.FollowStatus{Digest: c.last, Changed: cluster.FollowResult{State: c.state}}
		if got := changesStack(status, c.next); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
