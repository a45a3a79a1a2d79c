package disaster_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestTheVolumesOfATaskComeBackFromOneMoment(t *testing.T) {
	const day = 24
	type change func(*cluster.Service, *cluster.Volume)
	for name, tc := range map[string]struct {
		data, wal     []int // the hours of the backups
		change        change
		want, warning string
	}{
		"both were uploaded":      {[]int{1, 25}, []int{1, 25}, nil, "25 25", ""},
		"lost between uploads":    {[]int{1, 25}, []int{1}, nil, "1 1", "newer backups of data-a"},
		"the other came first":    {[]int{1}, []int{1, 2, 3}, nil, "1 1", "newer backups of wal"},
		"on a weekly schedule":    {[]int{1, 7 * day}, []int{1}, nil, "1 1", "newer backups of data-a"},
		"once saved separately":   {[]int{1, 25}, []int{1, 26}, nil, "1 1", "newer backups of data-a and wal"},
		"one has failed for long": {[]int{1, 8 * day, 9 * day}, []int{1}, nil, "216 1", "use --at"},
		"saved by 0.6.0":          {[]int{1, 25}, []int{2, 26}, nil, "25 26", "different moments"},
		"one has no backup":       {[]int{1, 25}, nil, nil, "25 ", ""},
		"on two schedules": {[]int{1, 25}, []int{1}, func(_ *cluster.Service, wal *cluster.Volume) {
			wal.Settings.Backup.Schedule = "@weekly"
		}, "25 1", ""},
		"of two replicas": {[]int{1, 25}, []int{1}, func(_ *cluster.Service, wal *cluster.Volume) {
			wal.Users[0].Slot = 2
		}, "25 1", ""},
		"one is no longer mounted": {[]int{1, 25}, []int{1}, func(s *cluster.Service, _ *cluster.Volume) {
			s.Spec.TaskTemplate.ContainerSpec.Mounts = s.Spec.TaskTemplate.ContainerSpec.Mounts[:1]
		}, "25 1", ""},
	} {
		l := newLost(t)
		settings := cluster.VolumeSettings{Backup: cluster.BackupSettings{Place: "far", Schedule: "@daily"}}
		wal := &cluster.Volume{ID: "vw", Name: "wal", Home: "a", Epoch: 2}
		wal.Settings, wal.Users = settings, []cluster.VolumeUser{{Service: "db-a", Slot: 1}}
		plantest.Change(l.Swarm, "va", func(v *cluster.Volume) { v.Settings = settings })
		plantest.Change(l.Swarm, "db-a", func(s *cluster.Service) {
			c := s.Spec.TaskTemplate.ContainerSpec
			c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeVolume, Source: "wal"})
			if tc.change != nil {
				tc.change(s, wal)
			}
		})
		l.Put(wal)

		l.backups = l.backups[1:]
		for id, hours := range map[string][]int{"va": tc.data, "vw": tc.wal} {
			for _, hour := range hours {
				at := l.Now.Add(time.Duration(hour) * time.Hour)
				l.backups = append(l.backups, cluster.Backup{ID: fmt.Sprint(hour), VolumeID: id, Epoch: 2, At: at})
			}
		}

		plan, err := l.plan(time.Time{}, 1000, "x")
		got, warnings := plan.Volumes[0].Backup.ID+" "+plan.Volumes[2].Backup.ID, strings.Join(plan.Warnings, "\n")
		isWarned := strings.Contains(warnings, tc.warning) && (warnings == "") == (tc.warning == "")
		if err != nil || got != tc.want || !isWarned {
			t.Errorf("%s: got %q, %q, %v; want %q, %q", name, got, warnings, err, tc.want, tc.warning)
		}
	}
}
