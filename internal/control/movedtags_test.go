package control_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

func TestEachUpdateOnOneNodeWarnsOfAMovedTagUntilTheTasksAreNew(t *testing.T) {
	w := newImageSwarm(t)
	second, _ := w.store.Snapshot().Node("node2id")
	w.put(store.Delete(second))

	w.build("node1id", "app:1", "first", "amd64")
	w.want(w.deploy(w.root, "shop_web", withImage("app:1")), "")
	startTask := func(id string) *cluster.Task {
		svc, _ := w.store.Snapshot().ServiceByName("shop_web")
		task := &cluster.Task{}
		task.ID, task.ServiceID, task.Spec = id, svc.ID, svc.Spec.TaskTemplate
		task.DesiredState = swarm.TaskStateRunning
		w.put(store.Create(task))
		task, _ = store.Get[*cluster.Task](w.store.Snapshot(), id)
		return task
	}
	wantWarning := func(when string, want bool) {
		t.Helper()
		svc, _ := w.store.Snapshot().ServiceByName("shop_web")
		resp, err := w.UpdateService(w.root, svc.ID, svc.Version.Index, svc.Spec, control.UpdateOptions{})
		w.want(err, "")
		if got := strings.Contains(fmt.Sprint(resp.Warnings), "swarm.alt/app:1"); got != want {
			t.Errorf("%s, got the warnings %q, want one that names a swarm tag: %t", when, resp.Warnings, want)
		}
	}

	old := startTask("old")
	wantWarning("with the same image", false)

	w.build("node1id", "app:1", "second", "amd64")
	wantWarning("after a new build", true)
	wantWarning("at the next update", true)

	w.put(store.Delete(old))
	startTask("new")
	wantWarning("with a new task", false)
}
