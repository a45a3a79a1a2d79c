package homes_test

import (
	"testing"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

func TestWhichMountsAreFollowed(t *testing.T) {
	type options = map[string]string
	named := func(name string) mount.Mount { return mount.Mount{Type: mount.TypeVolume, Source: name} }
	withDriver := func(driver string, o options) mount.Mount {
		m := named("data")
		m.VolumeOptions = &mount.VolumeOptions{DriverConfig: &mount.Driver{Name: driver, Options: o}}
		return m
	}

	for name, tt := range map[string]struct {
		mount mount.Mount
		want  string
	}{
		"a named volume":    {named("data"), "data"},
		"named by slot":     {named("data{{.Task.Slot}}"), "data2"},
		"the driver local":  {withDriver("local", nil), "data"},
		"a size":            {withDriver("", options{"size": "1G"}), "data"},
		"a size and more":   {withDriver("", options{"size": "1G", "type": "tmpfs"}), ""},
		"NFS":               {withDriver("local", options{"type": "nfs"}), ""},
		"another driver":    {withDriver("rexray", nil), ""},
		"anonymous":         {named(""), ""},
		"named by node":     {named("data{{.Node.Hostname}}"), ""},
		"named by task":     {named("data{{.Task.ID}}"), ""},
		"a host's own path": {mount.Mount{Type: mount.TypeBind, Source: "/srv"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.update("db", func(s *cluster.Service) { s.Spec.TaskTemplate.ContainerSpec.Mounts[0] = tt.mount })

			task := w.nextTask("db", 2)
			wantList(t, "the names", homes.Names(task), tt.want)
			if got, want := homes.Follows(w.snapshot(), task), tt.want != ""; got != want {
				t.Errorf("follows is %v, want %v", got, want)
			}
		})
	}
}

func TestWhenATaskStopsForAMove(t *testing.T) {
	copying, stopping := movingTo("b", cluster.StepCopying), movingTo("b", cluster.StepStopping)
	recovering := func(v *cluster.Volume) {
		stopping(v)
		v.Moving.Source = cluster.SourceCopy
	}

	for name, tt := range map[string]struct {
		drained      bool
		volume       []volumeOption
		stays, stops bool
	}{
		"no move":                  {},
		"drained":                  {drained: true, stays: true},
		"drained, copying":         {drained: true, volume: []volumeOption{copying}, stays: true},
		"drained, stopping":        {drained: true, volume: []volumeOption{stopping}, stops: true},
		"drained, stuck":           {drained: true, volume: []volumeOption{stuck}},
		"drained, on NFS":          {drained: true, volume: []volumeOption{external}},
		"a recovery, with data":    {volume: []volumeOption{recovering}},
		"a recovery, without data": {volume: []volumeOption{recovering, vanished}, stops: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.record("a", "data", append(tt.volume, usedBy("db", 1))...)
			task := plantest.Get[*cluster.Task](w.Swarm, w.run("db", 1, "a"))
			if tt.drained {
				w.drain("a")
			}

			svc := plantest.Get[*cluster.Service](w.Swarm, "db")
			stays, stops := homes.StaysForCopy(w.snapshot(), svc, task), homes.StopsForMove(w.snapshot(), task)
			if stays != tt.stays || stops != tt.stops {
				t.Errorf("got stays %v and stops %v, want %v and %v", stays, stops, tt.stays, tt.stops)
			}
		})
	}
}
