package control_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

var withGPU = onContainer(`"Labels":{"shoal.gpus":"all"}`)

// newSwarmWithOldNode returns a swarm whose node2 has version 0.2.0.
func newSwarmWithOldNode(t *testing.T, role swarm.NodeRole) *imageSwarm {
	w := newImageSwarm(t)
	for n := range store.List[*cluster.Node](w.store.Snapshot()) {
		n = n.Clone().(*cluster.Node)
		n.Status.State, n.Spec.Availability = swarm.NodeStateReady, swarm.NodeAvailabilityActive
		if n.ID == "node2id" {
			n.Level, n.Spec.Role, n.ManagerStatus = cluster.Level3, role, nil
		}
		w.put(store.PutBoth(n))
	}
	return w
}

// update returns the warnings of an update that gives the service these settings.
func (w *imageSwarm) update(name string, settings ...string) (warnings string, err error) {
	old, _ := w.store.Snapshot().ServiceByName(name)
	next := w.specWith(name, settings...)
	resp, err := w.UpdateService(w.root, name, old.Version.Index, next, control.UpdateOptions{})
	if err != nil {
		return "", err
	}
	return strings.Join(resp.Warnings, "\n"), nil
}

func TestAnUpdateStrandsNoTaskOnAnOldWorker(t *testing.T) {
	for name, tc := range map[string]struct {
		before, added string
		want          string // in the refusal, or else in the warnings
		isRefused     bool
	}{
		"movable": {label("a", "b"), label("a", "b"), "gets no task on node2, since a GPU", false},
		"volume":  {withVolume("shop_data", ""), label("a", "b"), "on node2, where shop_web would stop", true},
		"global":  {`"Mode":{"Replicated":null,"Global":{}}`, label("a", "b"), "on node2, where", true},
		"pinned":  {onTask(`"Placement":{"Constraints":["node.hostname==node2"]}`), label("a", "b"), "node2", true},
		"sent away": {withVolume("shop_data", ""), onTask(`"Placement":{"Constraints":["node.id==node1id"]}`),
			"", false},
	} {
		w := newSwarmWithOldNode(t, swarm.NodeRoleWorker)
		w.want(w.deploy(w.root, "shop_web", tc.before), "")

		svc, _ := w.store.Snapshot().ServiceByName("shop_web")
		task := &cluster.Task{ServiceName: "shop_web"}
		task.ID, task.ServiceID, task.NodeID, task.Spec = "taskid", svc.ID, "node2id", svc.Spec.TaskTemplate
		task.DesiredState, task.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
		w.put(store.Create(task))

		got, err := w.update("shop_web", tc.before, tc.added, withGPU)
		if err != nil {
			got = err.Error()
		}

		hasRisen := w.store.Snapshot().HasLevel(cluster.Level4)
		if !strings.Contains(got, tc.want) || errdefs.IsFailedPrecondition(err) != tc.isRefused ||
			hasRisen == tc.isRefused {
			t.Errorf("%s: got %q, %v, a rise of the level %t, want %q", name, got, err, hasRisen, tc.want)
		}
	}
}

func TestATemplateThatAnOldLeaderStoredCanBeScaled(t *testing.T) {
	w := newSwarmWithOldNode(t, swarm.NodeRoleManager)
	w.want(w.deploy(w.root, "shop_web"), "")

	svc, _ := w.store.Snapshot().ServiceByName("shop_web")
	svc = svc.Clone().(*cluster.Service)
	svc.Spec.TaskTemplate.ContainerSpec.Labels = map[string]string{cluster.LabelGPUs: "all"}
	w.put(store.PutBoth(svc))

	w.want(w.deploy(w.root, "shop_web", withGPU, `"Mode":{"Replicated":{"Replicas":2}}`), "")
	check, err := w.CheckLevel(w.root, cluster.Level4)
	if err != nil || check.Level != cluster.Level3 || !slices.Equal(check.OldManagers, []string{"node2"}) {
		t.Errorf("got %+v, %v, want level 3 and the old manager node2", check, err)
	}
}

func TestAnOldNodesCopyOfAnImageDoesNotCount(t *testing.T) {
	w := newSwarmWithOldNode(t, swarm.NodeRoleWorker)
	got := w.store.Snapshot().ReadyHolders(&cluster.Image{Holders: []string{"node1id", "node2id"}})
	if !slices.Equal(got, []string{"node1id"}) {
		t.Errorf("got the holders %v, want only node1id", got)
	}
}

func TestAClientWithoutReadingsHidesNoData(t *testing.T) {
	w := newImageSwarm(t)
	reading := label(cluster.LabelReading, "compose")
	mounts := func(kind, source string) string {
		return onContainer(`"Mounts":[{"Type":"` + kind + `","Source":"` + source + `","Target":"/data"}]`)
	}

	w.want(w.deploy(w.root, "shop_db", reading, mounts("volume", "shop_bind-data")), "")
	if _, err := w.update("shop_db", mounts("bind", "/srv/shop/data")); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("for a bind in place of the volume, got %v, want a refusal", err)
	}

	got, err := w.update("shop_db", mounts("volume", "shop_bind-data"))
	if err != nil || !strings.Contains(got, "leaves the compatibility mode compose") {
		t.Errorf("with the volume named, got %q, %v, want a warning", got, err)
	}
}
