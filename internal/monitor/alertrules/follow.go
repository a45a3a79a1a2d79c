package alertrules

import (
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// gitPatience is how long a repository may be out of reach. Nothing changes meanwhile.
const gitPatience = time.Hour

func stackFollow(w *World, f *cluster.Follow) (cluster.AlertSubject, Verdict) {
	subject := cluster.AlertSubject{Kind: cluster.KindFollow, ID: f.ID}
	subject.Name, subject.Stack = f.Subject()
	status := f.Status
	commit := status.Tried.Commit.ShortID()

	switch obstacle := w.snap.FollowObstacle(f, w.now); {
	case f.PreviewOf != "":
		return subject, fine("is a preview")
	case obstacle != "":
		return subject, problem("has stopped deploying from Git").because(obstacle)
	case status.Unreachable != "" && w.now.Sub(status.UnreachableSince) >= gitPatience:
		return subject, problem("cannot read its repository").because(status.Unreachable)
	case status.Tried.State == cluster.FollowFailed:
		oneLine := strings.NewReplacer("\n ", " ", "\n", "; ").Replace(status.Tried.Error) // wrapped lines are indented
		return subject, problem("has failed with commit %s", commit).because(oneLine)
	case status.Tried.State == cluster.FollowDeployed:
		return subject, fine("has deployed commit " + commit)
	}
	return subject, unknown()
}
