package cluster_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func TestVolumeSettingsOutdateNoTask(t *testing.T) {
	template := func(o *mount.VolumeOptions) swarm.TaskSpec {
		mounts := []mount.Mount{{Type: mount.TypeVolume, Source: "db", VolumeOptions: o}}
		return swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Mounts: mounts}}
	}
	labeled := func(keys ...string) *mount.VolumeOptions {
		o := &mount.VolumeOptions{Labels: map[string]string{}}
		for _, key := range keys {
			o.Labels[key] = "1"
		}
		return o
	}
	byFlag := labeled(cluster.LabelCopies)
	byFlag.DriverConfig = &mount.Driver{}

	for name, tt := range map[string]struct {
		task, service *mount.VolumeOptions
		want          bool
	}{
		"the first setting": {nil, labeled(cluster.LabelBackup), true},
		"from --mount":      {nil, byFlag, true},
		"other settings":    {labeled("x", cluster.LabelCopies), labeled("x", cluster.LabelKeep), true},
		"the last removed":  {labeled(cluster.LabelCopies), nil, true},
		"another label":     {labeled(cluster.LabelCopies), labeled(cluster.LabelCopies, "x"), false},
		"another option":    {labeled(cluster.LabelCopies), &mount.VolumeOptions{NoCopy: true}, false},
	} {
		task, svc := &cluster.Task{}, &cluster.Service{}
		task.Spec, svc.Spec.TaskTemplate, svc.Version.Index = template(tt.task), template(tt.service), 2

		before := fmt.Sprint(tt.task, tt.service)
		if got := task.MatchesService(svc); got != tt.want {
			t.Errorf("%s: the task matches: %v, want %v", name, got, tt.want)
		}
		if after := fmt.Sprint(tt.task, tt.service); after != before {
			t.Errorf("%s: the options changed from %s to %s", name, before, after)
		}
	}
}

func TestCheckVolumeLabels(t *testing.T) {
	for label, want := range map[string]string{
		"shoal.copies=1":    "[] <nil>",
		"owner=me":          "[] <nil>",
		"shoal.copies=one":  `invalid value "one" of shoal.copies`,
		"shoal.keep=30":     `invalid value "30" of shoal.keep`,
		"shoal.backups=far": `label "shoal.backups" has no effect on volume db`,
		"Shoal.Copies=1":    `label "Shoal.Copies" has no effect on volume db`,
	} {
		key, value, _ := strings.Cut(label, "=")
		got := fmt.Sprint(cluster.CheckVolumeLabels("db", map[string]string{key: value}))
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", label, got, want)
		}
	}
}

func TestVolumeDurations(t *testing.T) {
	for _, tt := range []struct {
		key, value string
		want       time.Duration
	}{
		{cluster.LabelEvery, "90s", 90 * time.Second},
		{cluster.LabelEvery, "1d", 24 * time.Hour},
		{cluster.LabelRecoverAfter, "0", 0},
		{cluster.LabelRecoverAfter, "Never", 0},
	} {
		var s cluster.VolumeSettings
		labels := map[string]string{tt.key: tt.value}
		if err := s.Apply(labels); err != nil || s.Every+s.RecoverAfter != tt.want {
			t.Errorf("%v: got %+v, %v, want %s", labels, s, err, tt.want)
		}
	}
}
