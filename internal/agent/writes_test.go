package agent_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
)

// connectedEngine has containers that have opened a connection.
type connectedEngine struct{ *fakeEngine }

func (connectedEngine) Contacts(context.Context, string) (engine.Contacts, error) {
	return engine.Contacts{Opened: 1}, nil
}

// newReleaseFixture returns a worker with a volume, to which a rollout has given a new image.
func newReleaseFixture(t *testing.T) (*fixture, *cluster.Task) {
	f, task := newUnroutedFixture(t, "")
	task.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/data"}}

	f.update(func(tx *store.Tx) {
		svc, _ := store.Get[*cluster.Service](tx.Snapshot, "svc")
		svc = svc.Clone().(*cluster.Service)
		svc.Spec.TaskTemplate = task.Spec

		before := svc.Spec
		before.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "old", Mounts: task.Spec.ContainerSpec.Mounts}
		rollout := &cluster.Rollout{Changes: []*cluster.ServiceChange{{ID: "svc", Before: &before}}}
		tx.Write(store.PutSpec(svc))
		tx.Write(store.Create(&cluster.Stack{ID: "shop", Rollout: rollout}))
	})
	return f, task
}

func TestACrashedWorkerThatHasListenedAndConnectedIsNotUnvisited(t *testing.T) {
	for sockets, want := range map[string]bool{"": true, "0.0.0.0:9100": false, "127.0.0.1:9100": false} {
		synctest.Test(t, func(t *testing.T) {
			f, task := newReleaseFixture(t)
			f.customEngine = connectedEngine{f.eng}
			f.startAgent()
			f.createTasks(task)

			// The listener comes and goes between two of the usual checks.
			settle(3500 * time.Millisecond)
			f.sockets.Store(sockets)
			settle(200 * time.Millisecond)
			f.sockets.Store("")
			settle(time.Second)

			f.eng.exit(containerName("a"), container.State{ExitCode: 1})
			f.waitForState("a", swarm.TaskStateFailed)
			if got := f.task("a").Writes(); got == nil || !got.HasConnected || got.IsUnvisited != want {
				t.Errorf("with the listener %q: got %+v, want IsUnvisited to be %t", sockets, got, want)
			}
		})
	}
}
