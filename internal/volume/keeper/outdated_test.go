package keeper

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

// restoreSwarm brings back the volume's first record.
func (s *testSwarm) restoreSwarm(copyOn ...string) {
	s.update(func(v *cluster.Volume) { v.Home, v.Epoch, v.Former, v.CopyOn = "a", 1, nil, copyOn })
}

func TestAnOutdatedRecordLeadsToTheData(t *testing.T) {
	s := newSwarm(t)
	s.move(s.b, cluster.SourceHome)
	s.a.waitReport("the old data is aside", hasAside)

	s.restoreSwarm("b")
	for _, n := range []*testNode{s.a, s.b} {
		n.waitReport("the later home is named", func(r report) bool { return r.LaterOn == "b" })
	}

	s.beginMove(s.b, cluster.SourceBackup)
	s.b.waitReport("the restore is refused", func(r report) bool { return strings.Contains(r.MoveErr, "newer data") })
}

func TestEpochsCanRepeat(t *testing.T) {
	s := newSwarm(t)
	s.move(s.b, cluster.SourceHome)
	s.move(s.a, cluster.SourceHome)
	s.b.waitReport("the old data is aside", hasAside)

	s.restoreSwarm()
	s.a.waitUsable("db")
	s.a.write("db", "2")
	s.move(s.b, cluster.SourceHome)
	s.b.wantContent("db", "2")
}
