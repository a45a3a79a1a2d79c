package dispatch

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/link/protocol"
)

func TestAKeepersReasonIsRecordedAsAShortPrintableLine(t *testing.T) {
	w := plantest.New(t)
	w.Node("holder")
	w.Put(&cluster.Image{ID: "image", Keepers: []string{"holder", "keeper"}, Holders: []string{"holder"}})

	reason := "no\x1b[2J space\nleft" + strings.Repeat("!", 1000)
	r := protocol.NodeReport{NodeID: "keeper"}
	r.ImageFailures = map[string]string{"image": reason}
	changes := planImageReports(w.Store.Snapshot(), []*report{{NodeReport: r}})
	if len(changes) != 1 {
		t.Fatalf("%d changes, want 1", len(changes))
	}

	got := changes[0].Value.(*cluster.Image).Failures["keeper"]
	if !strings.HasPrefix(got, "no [2J space left!") || len(got) > 300 {
		t.Errorf("the record has %q", got)
	}
}
