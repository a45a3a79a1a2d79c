package homes_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/homes"
)

func TestTheIntervalOfCopiesFollowsTheFailover(t *testing.T) {
	const s = time.Second
	for _, tt := range []struct{ every, recoverAfter, pause, want time.Duration }{
		{0, 0, 0, 300 * s},
		{0, 10 * s, s / 100, 10 * s},
		{0, 10 * s, s / 2, 50 * s},
		{0, 10 * s, 4 * s, 300 * s},
		{0, 600 * s, 0, 300 * s},
		{5 * s, 10 * s, s, 5 * s},
		{600 * s, 10 * s, 0, 600 * s},
	} {
		settings := cluster.VolumeSettings{Every: tt.every, RecoverAfter: tt.recoverAfter}
		if got := homes.ChooseCopyInterval(settings, tt.pause); got != tt.want {
			t.Errorf("%+v after a pause of %s: got %s, want %s", settings, tt.pause, got, tt.want)
		}
	}
}

func TestAPlanSaysWhatAFailoverMayLose(t *testing.T) {
	type labels = map[string]string
	failsOver := func(after, every string) labels {
		return labels{cluster.LabelCopies: "1", cluster.LabelRecoverAfter: after, cluster.LabelEvery: every}
	}

	for want, volumes := range map[string][]labels{
		"waits if that node is down": {failsOver("10s", ""), {cluster.LabelCopies: "1"}},
		"down for 10s, and may then lose about the last 10s of writes, or up to 5m": {
			failsOver("10s", ""), failsOver("10s", ""),
		},
		"down for 2m, and may then lose about the last 30s of writes": {failsOver("1m", "30s"), failsOver("2m", "1h")},
	} {
		w := newWorld(t)
		w.update("db", mountVolumes("data", "dump"))
		w.update("db", func(s *cluster.Service) {
			for i, l := range volumes {
				s.Spec.TaskTemplate.ContainerSpec.Mounts[i].VolumeOptions = &mount.VolumeOptions{Labels: l}
			}
		})

		wantText(t, "the note", homes.DescribeStay(w.snapshot(), plantest.Get[*cluster.Service](w.Swarm, "db")), want)
	}
}

func TestASleepingVolumeWasLastUsedWhenItsTaskEnded(t *testing.T) {
	w := newWorld(t)
	w.record("a", "data", usedBy("db", 1))
	stoppedAt := w.Now.Add(time.Second)
	w.run("db", 1, "a", ended, func(t *cluster.Task) { t.EndedAt = stoppedAt })

	if got := homes.FindLastUse(w.snapshot(), w.volume("a:data")); !got.IsZero() {
		t.Errorf("got %s for a service that is awake, want zero", got)
	}

	w.update("db", func(s *cluster.Service) { s.Sleep = &sleep.State{Phase: sleep.Asleep, UsedUntil: w.Now} })
	if got := homes.FindLastUse(w.snapshot(), w.volume("a:data")); !got.Equal(stoppedAt) {
		t.Errorf("got %s, want %s", got, stoppedAt)
	}
}

func TestAStoppedVolumeWasLastUsedWhenItsTaskEnded(t *testing.T) {
	w := newWorld(t)
	w.record("a", "data", usedBy("db", 1))
	w.update("db", func(s *cluster.Service) { s.Spec.Mode.Replicated.Replicas = new(uint64(0)) })

	// The record of a removed task may be deleted as soon as the task has ended.
	got := homes.FindLastUse(w.snapshot(), w.volume("a:data"))
	if least := w.Now.Add(10 * time.Second); got.Before(least) {
		t.Errorf("without a task: got %s, want the end of the grace period at %s or later", got, least)
	}

	stoppedAt := w.Now.Add(time.Second)
	w.run("db", 1, "a", ended, func(t *cluster.Task) { t.EndedAt = stoppedAt })
	if got := homes.FindLastUse(w.snapshot(), w.volume("a:data")); !got.Equal(stoppedAt) {
		t.Errorf("got %s, want %s", got, stoppedAt)
	}
}
