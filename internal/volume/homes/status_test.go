package homes_test

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/homes"
)

func TestProblems(t *testing.T) {
	change := func(options ...volumeOption) func(world) {
		return func(w world) { w.changeVolume("a:data", options...) }
	}
	copiedAgo := func(age time.Duration) func(world) {
		return func(w world) { w.changeVolume("a:data", copiedTo("b", w.Now.Add(-age))) }
	}
	diverged := func(v *cluster.Volume) {
		v.Epoch, v.Former = 2, []cluster.FormerHome{{Node: "c", Epoch: 1, Lost: true}}
		v.Reports["c"] = cluster.VolumeReport{Epoch: 2, Aside: []cluster.AsideData{{Name: "data@1", Epoch: 1}}}
	}
	failedBackup := cluster.BackupState{Place: "offsite", Epoch: 1, Saved: cluster.BackupOutcome{Err: "no route"}}

	for name, tt := range map[string]struct {
		given      func(w world)
		kind, text string
	}{
		"none":             {nothing, "", ""},
		"lost":             {func(w world) { w.setDown("a") }, cluster.VolumeLost, "is on a, which is down"},
		"lost, but unused": {func(w world) { w.setDown("a"); w.update("db", mountVolumes()) }, "", ""},
		"stuck":            {change(stuck), cluster.VolumeStuck, "cannot leave a: no node has room"},
		"a slow copy":      {copiedAgo(10 * time.Minute), "", ""},
		"a late copy":      {copiedAgo(11 * time.Minute), cluster.VolumeUncopied, "was last copied to b"},
		"too few copies": {
			change(func(v *cluster.Volume) { v.Settings.Copies = 1 }), cluster.VolumeUncopied, "has 0 of 1 replicas"},
		"a failed backup": {
			change(backedUp, homeReports(cluster.VolumeReport{Backup: failedBackup})),
			cluster.VolumeUnsaved, "cannot be backed up to offsite. On a: no route"},
		"a record older than the data": {
			change(homeReports(cluster.VolumeReport{LaterOn: "b"})), cluster.VolumeLost, "shoal volume adopt b data"},
		"diverged": {change(diverged), cluster.VolumeDiverged, "shoal --node c volume rm data@1"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			dataOnA(w)
			tt.given(w)

			var kinds []string
			text := ""
			for _, p := range homes.Problems(w.snapshot(), w.volume("a:data"), w.Now) {
				kinds, text = append(kinds, p.Kind), text+p.Text
			}

			wantList(t, "the kinds", kinds, tt.kind)
			wantText(t, "the text", text, tt.text)
		})
	}
}

func TestRefIsAsShortAsItCanBe(t *testing.T) {
	for want, given := range map[string]func(w world){
		"data":   nothing,
		"a:data": func(w world) { w.record("b", "data") },
		"the-id": func(w world) { // the machine has joined again
			w.changeNode("b", func(n *cluster.Node) { n.Description.Hostname = "a" })
			w.record("b", "data")
		},
	} {
		w := newWorld(t)
		w.record("a", "data", func(v *cluster.Volume) { v.ID = "the-id" })
		given(w)
		if got := homes.Ref(w.snapshot(), w.volume("the-id")); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
