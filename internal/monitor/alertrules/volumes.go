package alertrules

import (
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/homes"
)

// volumeProblem returns a check for one kind of [cluster.VolumeProblem]. resolved words its end.
func volumeProblem(kind, resolved string) Check {
	return eachRecord(func(w *World, v *cluster.Volume) (cluster.AlertSubject, Verdict) {
		subject := cluster.AlertSubject{Kind: cluster.KindVolume, ID: v.ID}
		subject.Name, subject.Stack = v.Subject()

		for _, p := range homes.Problems(w.snap, v, w.now) {
			if p.Kind == kind {
				what, wayOut, _ := strings.Cut(strings.TrimPrefix(p.Text, "volume "+v.Name+" "), ". ")
				return subject, problem("%s", what).because(wayOut)
			}
		}

		if homes.IsLost(w.snap, v) && (kind != cluster.VolumeLost || v.Moving != nil) {
			return subject, unknown()
		}
		return subject, fine(resolved)
	})
}
