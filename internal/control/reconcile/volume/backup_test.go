package volume_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

func TestBackupsEndOnlyOnRequest(t *testing.T) {
	labels := func(place, before string) option {
		all := map[string]string{cluster.LabelBackup: place, cluster.LabelBefore: before}
		return volumeOptions(mount.VolumeOptions{Labels: all})
	}
	f := newDatabase(t, labels("offsite", "dump"))
	want := func(place, before string) {
		t.Helper()
		if got := f.volume().Settings.Backup; got.Place != place || got.Before != before {
			t.Errorf("got %+v, want %q after %q", got, place, before)
		}
	}

	f.update("db", mounts())
	f.update("db", mounts("data"))
	want("offsite", "dump")

	f.update("db", labels("none", ""))
	want("", "")
}

func TestBackupsOutlastALabelThatContradictsAnUpdate(t *testing.T) {
	f := newDatabase(t, protected("1", ""))
	plantest.Change(f.Swarm, f.volume().ID, func(v *cluster.Volume) {
		v.Settings.RecoverAfter, v.Settings.Backup.Place = cluster.LeaseDuration, "offsite"
	})

	f.update("db", mounts("data"))
	if got := f.volume().Settings; got.Copies != 0 || got.Backup.Place != "offsite" {
		t.Errorf("got %+v", got)
	}
}

func TestLaterDataIsReportedButNotFollowed(t *testing.T) {
	f := newDatabase(t)
	f.report(f.volume(), "a", cluster.VolumeReport{LaterOn: "b"})
	f.run()

	got := fmt.Sprint(homes.Problems(f.Store.Snapshot(), f.volume(), f.Now))
	if !strings.Contains(got, "shoal volume adopt b data") || f.volume().Home != "a" {
		t.Errorf("on %s: %s", f.volume().Home, got)
	}
}

func TestThePlaceForAllIsADefault(t *testing.T) {
	place := &cluster.BackupPlace{Cover: cluster.BackupCover{All: true, Keep: cluster.Retention{Days: 7}}}
	place.Spec.Name = "far"

	for label, want := range map[string]string{"": "far", "none": "", "other": "other"} {
		f := newDatabase(t, volumeOptions(mount.VolumeOptions{Labels: map[string]string{cluster.LabelBackup: label}}))
		f.Put(place.Clone())
		f.report(f.volume(), "a", cluster.VolumeReport{Epoch: 1})
		f.run()
		if got := f.volume().Settings.Backup; got.Place != want || (got.Keep.Days == 7) != (label == "") {
			t.Errorf("with the label %q: got %+v, want the place %q", label, got, want)
		}

		plantest.Change(f.Swarm, f.volume().ID, func(v *cluster.Volume) { v.Settings.Backup.Place = "" })
		f.run()
		if !homes.IsLeftOut(f.volume()) {
			t.Errorf("with the label %q, --backup none has not lasted: %+v", label, f.volume().Settings.Backup)
		}
	}
}
