package homes_test

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

// runImage gives the service db an image, its arguments, and a volume for each set of labels: data, and then wal.
func runImage(w world, command string, volumes ...map[string]string) *cluster.Service {
	w.update("db", mountVolumes([]string{"data", "wal"}[:len(volumes)]...))
	w.update("db", func(s *cluster.Service) {
		c, words := s.Spec.TaskTemplate.ContainerSpec, strings.Fields(command)
		c.Image, c.Args = words[0], words[1:]
		for i, labels := range volumes {
			c.Mounts[i].VolumeOptions = &mount.VolumeOptions{Labels: labels}
		}
	})
	return plantest.Get[*cluster.Service](w.Swarm, "db")
}

func TestADeployWarnsOfADatabaseWithTwoBackupSchedules(t *testing.T) {
	type labels = map[string]string
	const hourly = "offsite 0 * * * *"

	for name, c := range map[string]struct {
		image string
		wal   labels
		warns bool
	}{
		"two schedules": {"postgres:17", labels{cluster.LabelBackup: hourly}, true},
		"one schedule":  {"postgres:17", labels{cluster.LabelBackup: "other"}, false},
		"a dump":        {"postgres:17", labels{cluster.LabelBackup: hourly, cluster.LabelBefore: "dump"}, false},
		"no backup":     {"postgres:17", labels{cluster.LabelBackup: "none"}, false},
		"no database":   {"nginx:1", labels{cluster.LabelBackup: hourly}, false},
	} {
		w := newWorld(t)
		svc := runImage(w, c.image, labels{cluster.LabelBackup: "offsite"}, c.wal)
		if got := homes.Warnings(w.snapshot(), svc); (len(got) > 0) != c.warns {
			t.Errorf("%s: got %q, want a warning: %t", name, got, c.warns)
		}
	}
}

func TestBackupsOfADatabaseFromTwoMomentsAreNamed(t *testing.T) {
	for gap, want := range map[time.Duration]string{0: "", time.Second: "saved at another moment than wal"} {
		w := newWorld(t)
		runImage(w, "postgres:17", nil, nil)
		for name, at := range map[string]time.Time{"data": w.Now, "wal": w.Now.Add(gap)} {
			w.record("a", name, usedBy("db", 1), func(v *cluster.Volume) {
				v.Settings.Backup = cluster.BackupSettings{Place: "offsite", Schedule: cluster.DefaultBackupSchedule}
				state := cluster.BackupState{Place: "offsite", Epoch: v.Epoch, Saved: cluster.BackupOutcome{At: at}}
				v.Reports = map[string]cluster.VolumeReport{"a": {Epoch: v.Epoch, Backup: state}}
			})
		}

		got := homes.DescribeSplitBackup(w.snapshot(), w.volume("a:data"))
		if !strings.HasPrefix(got, want) || (got == "") != (want == "") {
			t.Errorf("%s apart: got %q, want %q", gap, got, want)
		}
	}
}
