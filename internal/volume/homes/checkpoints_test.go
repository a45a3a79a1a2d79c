package homes_test

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/homes"
)

func TestWhichCheckpointIsEvicted(t *testing.T) {
	// A letter is a default checkpoint, the oldest first: before new code, before new settings, or gone from its node.
	for have, want := range map[string]string{
		"ccccccc":   "",
		"cccccccc":  "1",
		"ccccscsc":  "4",
		"cccccccs":  "7",
		"sccccccc":  "1",
		"ssssssss":  "1",
		"gccccccc":  "",
		"gcccccccc": "2",
	} {
		v := &cluster.Volume{Home: "a"}
		var report cluster.VolumeReport
		for i, kind := range have {
			c := cluster.Checkpoint{ID: fmt.Sprint(i), RevisionID: fmt.Sprint(i), Node: "a"}
			c.IsTaken, c.IsDefault, c.IsForSettings = true, true, kind == 's'
			v.Checkpoints = append(v.Checkpoints, c)
			if kind == 'g' {
				report.Checkpoints = append(report.Checkpoints, cluster.CheckpointReport{ID: c.ID, Err: "gone"})
			}
		}
		v.Reports = map[string]cluster.VolumeReport{"a": report}

		var ids []string
		for _, c := range homes.ListEvicted(v, true) {
			ids = append(ids, c.ID)
		}
		if got := strings.Join(ids, " "); got != want {
			t.Errorf("%s: got %q, want %q", have, got, want)
		}
	}
}
