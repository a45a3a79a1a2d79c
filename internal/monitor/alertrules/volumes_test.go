package alertrules

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestVolumeRules(t *testing.T) {
	f := &fixture{Swarm: plantest.New(t)}
	f.Put(&cluster.Swarm{Level: cluster.Level}, &cluster.Volume{ID: "v", Name: "data", Home: "a"})
	f.Node("a")
	f.Node("b")
	f.Service("db", 0, func(s *cluster.Service) {
		s.DefaultData = cluster.DataFollow
		s.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data"}}
	})
	change := func(fn func(*cluster.Volume)) { plantest.Change(f.Swarm, "v", fn) }

	change(func(v *cluster.Volume) { v.Settings.Copies, v.Stuck = 1, "no room" })
	f.expect("volume-stuck: cannot leave host-a: no room", "volume-copies: has 0 of 1 replicas")

	change(func(v *cluster.Volume) {
		v.Stuck, v.CopyOn = "", []string{"b"}
		aside := []cluster.AsideData{{Name: "data@1", Epoch: 1}}
		v.Reports = map[string]cluster.VolumeReport{"b": {CopyEpoch: 2, CopiedAt: f.Now, Aside: aside}}
		v.Former = []cluster.FormerHome{{Node: "b", Epoch: 1}}
	})
	f.expect()

	f.Now = f.Now.Add(time.Hour)
	f.expect("volume-copies: was last copied to host-b")

	change(func(v *cluster.Volume) {
		v.Home, v.Users = "gone", []cluster.VolumeUser{{Service: "db", Slot: 1}}
		v.Former[0].Lost = true
	})
	const diverged = "volume-diverged: may lack writes that host-b kept as data@1"
	f.expect(diverged) // no task needs it

	plantest.Change(f.Swarm, "db", func(s *cluster.Service) { *s.Spec.Mode.Replicated.Replicas = 1 })
	f.expect("service-down", "volume-lost: was on gone", diverged)
}

func TestBackupRule(t *testing.T) {
	f := &fixture{Swarm: plantest.New(t)}
	settings := cluster.VolumeSettings{Backup: cluster.BackupSettings{Place: "offsite", Schedule: "@every 24h"}}
	f.Put(&cluster.Swarm{Level: cluster.Level}, &cluster.Volume{ID: "v", Home: "a", Settings: settings})
	f.Node("a")
	report := func(s cluster.BackupState) {
		s.Place, s.Saved.At = "offsite", f.Now
		plantest.Change(f.Swarm, "v", func(v *cluster.Volume) {
			v.Reports = map[string]cluster.VolumeReport{"a": {Backup: s}}
		})
	}

	failed := cluster.BackupOutcome{Err: "no space"}
	report(cluster.BackupState{Saved: failed})
	f.expect("volume-backup: cannot be backed up to offsite")
	report(cluster.BackupState{Tested: failed})
	f.expect("volume-backup: failed its restore test: no space")
	report(cluster.BackupState{Pruned: failed})
	f.expect("volume-backup: has old backups")

	report(cluster.BackupState{})
	f.Now = f.Now.Add(29 * time.Hour)
	f.expect()
	f.Now = f.Now.Add(2 * time.Hour)
	f.expect("volume-backup: still lacks the backup")
}

func TestARemovedVolumeEndsItsBackupAlert(t *testing.T) {
	for hasVanished, want := range map[bool]string{false: "fine", true: "unknown"} {
		f := &fixture{Swarm: plantest.New(t)}
		f.Node("a")
		reports := map[string]cluster.VolumeReport{"a": {Missing: true, Vanished: hasVanished}}
		f.Put(&cluster.Volume{ID: "v", Home: "a", Reports: reports})

		if got := f.judge(volumeProblem(cluster.VolumeUnsaved, "is fine")); got != want {
			t.Errorf("vanished %t: got %s, want %s", hasVanished, got, want)
		}
	}
}

func TestBackupProtectionRule(t *testing.T) {
	f := &fixture{Swarm: plantest.New(t)}
	f.Put(&cluster.Swarm{Level: cluster.Level}, &cluster.BackupPlace{Spec: cluster.BackupPlaceSpec{Name: "far"}})
	report := func(kind cluster.ProtectionKind, lapse string) {
		plantest.Change(f.Swarm, "far", func(p *cluster.BackupPlace) {
			p.Protections = []cluster.BackupProtection{{Kind: kind, Lapse: lapse}}
		})
	}

	f.expect()
	report(cluster.ProtectionVersioning, "")
	f.expect()
	report(cluster.ProtectionVersioning, "it is suspended")
	f.expect("backup-protection: is no longer known to have versioning: it is suspended")
	report(cluster.ProtectionAppendOnly, "the key can delete")
	f.expect("backup-protection: is no longer append-only")
	report(cluster.ProtectionLifecycle, "a rule expires files")
	f.expect("backup-protection: is going to lose its backups: a rule expires files")
}
