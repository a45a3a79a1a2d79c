package keeper

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link/protocol"
)

func TestWhichChangesOfARecordCancelAnAssignment(t *testing.T) {
	type record = protocol.Volume
	lostAt := time.Now()
	newRecord := func() record {
		v := record{Volume: cluster.Volume{ID: "id", Name: "db", Home: "a", Epoch: 1, LostAt: lostAt}}
		v.Moving = &cluster.VolumeMove{ID: "m", To: "b", Source: cluster.SourceCopy, Step: cluster.StepCopying}
		return v
	}

	for name, tt := range map[string]struct {
		change  func(*record)
		cancels bool
	}{
		"the record is gone": {func(v *record) { *v = record{} }, true},
		"epoch":              {func(v *record) { v.Epoch++ }, true},
		"home":               {func(v *record) { v.Home = "c" }, true},
		"home's address":     {func(v *record) { v.HomeAddr = "elsewhere" }, true},
		"the home is back":   {func(v *record) { v.LostAt = time.Time{} }, true},
		"lease":              {func(v *record) { v.Lease = "one" }, true},
		"in use":             {func(v *record) { v.InUse = true }, true},
		"settings":           {func(v *record) { v.Settings.Backup.Keep.Days = 1 }, true},
		"holders":            {func(v *record) { v.CopyOn = []string{"c"} }, true},
		"the move ends":      {func(v *record) { v.Moving = nil }, true},
		"another move":       {func(v *record) { v.Moving.ID = "next" }, true},
		"the next step":      {func(v *record) { v.Moving.Step = cluster.StepStopping }, true},

		"a report":           {func(v *record) { v.Reports = map[string]report{"a": {Size: 1}} }, false},
		"a backup request":   {func(v *record) { v.BackupRequests.Count++ }, false},
		"a rotated key":      {func(v *record) { v.Place.Password = "new" }, false},
		"users":              {func(v *record) { v.Users = []cluster.VolumeUser{{Service: "pg"}} }, false},
		"former homes":       {func(v *record) { v.Former = []cluster.FormerHome{{Node: "c"}} }, false},
		"images":             {func(v *record) { v.Images = []protocol.Image{{Ref: "pg"}} }, false},
		"the step's time":    {func(v *record) { v.Moving.Since = lostAt }, false},
		"an empty list":      {func(v *record) { v.CopyOn = []string{} }, false},
		"a time's zone only": {func(v *record) { v.LostAt = lostAt.In(time.FixedZone("east", 3600)) }, false},
	} {
		changed := newRecord()
		tt.change(&changed)
		if got := !ordersFor("a", newRecord()).equal(ordersFor("a", changed)); got != tt.cancels {
			t.Errorf("%s: cancels is %v, want %v", name, got, tt.cancels)
		}
	}
}
