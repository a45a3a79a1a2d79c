package volume

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

func TestWhichBackupIsRestored(t *testing.T) {
	zone := time.FixedZone("", 2*60*60)
	made := func(id, volumeID string, epoch uint64, day, hour int) cluster.Backup {
		b := cluster.Backup{ID: id, Volume: "db", VolumeID: volumeID}
		b.At, b.Epoch, b.Incomplete = time.Date(2026, 12, day, hour, 0, 0, 5, zone), epoch, volumeID == ""
		b.Unconfirmed = id == "cut off"
		return b
	}
	all := []cluster.Backup{
		made("a", "own", 1, 17, 2),
		made("b", "own", 1, 17, 23),
		made("c", "own", 2, 18, 0),
		made("cut off", "own", 1, 19, 0),
		made("incomplete", "", 2, 19, 1),
		made("replica", "sibling", 1, 19, 2),
		made("d", "of another swarm", 1, 20, 0),
		made("e", "own", 1, 21, 0), // after swarm restore
	}
	known := []cluster.VolumeStatus{{ID: "own", Name: "db"}, {ID: "sibling", Name: "db"}}

	for at, want := range map[string]string{
		"2026-12-1":           "",
		"2026-12-17 01:59":    "",
		" 2026-12-17  2:00":   "a",
		"2026-12-17 02:00:00": "a",
		"2026-12-17t21:00z":   "b",
		"2026-12-17":          "b",
		"2026-12-19":          "c",
		"2026-12-20":          "cd",
		"":                    "de",
	} {
		end, err := parseEnd(at, zone)
		got := ""
		for _, b := range latestBackups(all, &known[0], known, end) {
			got += b.ID
		}

		if got != want || err != nil {
			t.Errorf("--at %q: got %q, want %q: %v", at, got, want, err)
		}
	}

	for _, at := range []string{" ", "17.12.2026", "2026-02-30", "2026", "yesterday"} {
		if end, err := parseEnd(at, zone); err == nil {
			t.Errorf("%q was read as %s", at, end)
		}
	}
}
