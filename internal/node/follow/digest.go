package follow

import (
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

// commitDigest is what the client reports of a commit.
type commitDigest struct {
	specs     string // a hash of the stack with its variables filled in
	files     string // a hash of the same without the stored variables
	variables string // the version of those
}

func parseDigest(text string) (d commitDigest) {
	d.specs, text, _ = strings.Cut(text, " ")
	d.files, d.variables, _ = strings.Cut(text, " ")
	return d
}

// changesStack reports whether a commit with the given digest needs a deploy of its own.
func changesStack(s *cluster.FollowStatus, digest string) bool {
	last, next := parseDigest(s.Digest), parseDigest(digest)
	if last.specs == next.specs {
		return false
	}

	// A changed variable must not let a commit of the README undo a rollback. It may well fix a commit that has failed.
	onlyVariablesDiffer := last.files == next.files && last.variables != next.variables
	return !onlyVariablesDiffer || s.Changed.State != cluster.FollowDeployed
}
