package keeper

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

func TestADiskThatIsMissingAtTheUpgradeEmptiesNoCopy(t *testing.T) {
	const asInVersion020 = `rm db/disk.json; sed -i 's/,"DiskNoted":true//' _copies/db/notes.json; `
	s := newSwarm(t)
	s.copyToB(time.Hour)
	s.a.stop()
	s.update(func(v *cluster.Volume) { v.Reports["a"] = report{Epoch: 1, Size: 2 * maxEmptySize} })

	s.a.whileOff("", asInVersion020)
	s.a.waitUsable("db")

	s.a.whileOff("", asInVersion020+"mv db/_data _disk; mkdir db/_data")
	s.a.waitReport("it has vanished", func(r report) bool { return r.Vanished })
	if s.a.run("plain", "db") == nil {
		t.Error("a container has started")
	}

	s.a.whileOff("", "rm db/disk.json")
	s.a.waitUsable("db")
}
