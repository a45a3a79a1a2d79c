package alertrules

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// imageRepairTime lets the swarm give up on a keeper that is down, and make another copy.
const imageRepairTime = 15 * time.Minute

func imageCopies(w *World, img *cluster.Image) (cluster.AlertSubject, Verdict) {
	subject := cluster.AlertSubject{Kind: cluster.KindImage, ID: img.ID}
	subject.Name, subject.Stack = img.Subject()
	if !img.UnusedAt.IsZero() {
		return subject, fine("is no longer used")
	}

	what, why := w.snap.ImageProblem(img)
	if what == "" {
		return subject, fine("has its copies again")
	}

	verdict := problem("%s", what).because(why)
	verdict.Critical = len(w.snap.ReadyHolders(img)) == 0
	if !verdict.Critical {
		verdict.Wait = imageRepairTime
	}
	return subject, verdict
}
