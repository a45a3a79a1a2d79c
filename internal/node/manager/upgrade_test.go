package manager

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestOnlyARunningOldManagerHoldsTheMigrationUp(t *testing.T) {
	const tooOld = cluster.PreviousLevel - 1
	for name, c := range map[string]struct {
		recorded int
		report   *healthReport
		want     string
	}{
		"it runs an old version":              {tooOld, &healthReport{}, "m2"},
		"it is stopped":                       {tooOld, nil, ""},
		"it was upgraded without a leader":    {tooOld, &healthReport{Level: cluster.Level}, ""},
		"it runs the release before this one": {cluster.PreviousLevel, &healthReport{}, ""},
	} {
		s := plantest.New(t)
		s.Node("m2")
		plantest.Change(s, "m2", func(n *cluster.Node) { n.Level = c.recorded })

		servers := []consensus.Server{{ID: "m2", Voter: true}}
		got, err := findOldManager(s.Store.Snapshot(), servers, []*healthReport{c.report})
		if got.ID != c.want || (err != nil) != (c.want != "") {
			t.Errorf("%s: got %q and the error %v, want %q", name, got.ID, err, c.want)
		}
	}
}
