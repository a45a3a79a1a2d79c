package restic

import (
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

func TestDataMarkInTags(t *testing.T) {
	at := time.Date(2026, 12, 17, 14, 30, 0, 123456789, time.UTC)
	marked, dated := cluster.DataMark{Revision: 8, At: at}, cluster.DataMark{At: at}
	for tags, want := range map[string]cluster.DataMark{
		dataMarkTags(marked):             marked,
		dataMarkTags(dated):              dated,
		dataMarkTags(cluster.DataMark{}): {},
		"revision=-1,migrated=1":         {},
		"revision=1,migrated=soon":       {},
	} {
		if got := (snapshot{Tags: strings.Split(tags, ",")}).asBackup(true).Mark; got != want {
			t.Errorf("tags %q: got %+v, want %+v", tags, got, want)
		}
	}
}
