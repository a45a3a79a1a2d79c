package control_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

func specWithVolume(name, source string, labels map[string]string) swarm.ServiceSpec {
	s := spec(name, 1)
	s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{
		Type:          mount.TypeVolume,
		Source:        source,
		Target:        "/data",
		VolumeOptions: &mount.VolumeOptions{Labels: labels},
	}}
	return s
}

func TestAnUpgradeChangesNobodysFailover(t *testing.T) {
	c, s := newEdgeControl(t)
	redeploy := func(spec swarm.ServiceSpec, wantFollow bool) {
		t.Helper()
		svc, _ := s.Snapshot().ServiceByName(spec.Name)
		_, err := c.UpdateService(t.Context(), svc.ID, svc.Version.Index, spec, control.UpdateOptions{})
		if err != nil {
			t.Fatal(err)
		}

		svc, _ = s.Snapshot().ServiceByName(spec.Name)
		if got := svc.FollowsData(s.Snapshot().Swarm()); got != wantFollow {
			t.Errorf("%s follows its data: %v", spec.Name, got)
		}
	}

	old := specWithVolume("old", "data", nil)
	mustCreate(t, c, old)
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
		stored, _ := tx.ServiceByName("old")
		stored = cluster.ShallowCopy(stored)
		stored.DefaultData = "" // as 0.1.0 has stored it
		tx.Write(store.PutSpec(stored))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	redeploy(old, false)
	_, err := c.SwarmVolumes(t.Context(), "data")
	if err == nil || !strings.Contains(err.Error(), "--data follow old") {
		t.Errorf("asking for its volume: %v", err)
	}

	mustCreate(t, c, specWithVolume("new", "data", nil))
	redeploy(specWithVolume("new", "data", nil), true)

	asking := old
	asking.Labels = map[string]string{cluster.LabelData: cluster.DataFollow}
	redeploy(asking, true)
	redeploy(old, true)
}

func TestRefusedDataLabels(t *testing.T) {
	c, s := newEdgeControl(t)
	oneCopy := map[string]string{cluster.LabelCopies: "1"}
	for want, spec := range map[string]swarm.ServiceSpec{
		"must be follow or any":  labeledSpec("db", cluster.LabelData, "all"),
		"neither the node":       specWithVolume("db", "{{.Node.ID}}", oneCopy),
		"a number from 0 to 8":   specWithVolume("db", "data", map[string]string{cluster.LabelCopies: "-1"}),
		"a duration such as":     specWithVolume("db", "data", map[string]string{cluster.LabelEvery: "5"}),
		"needs a volume replica": specWithVolume("db", "data", map[string]string{cluster.LabelRecoverAfter: "5m"}),
	} {
		before := s.Index()
		_, err := c.CreateService(t.Context(), spec, control.UpdateOptions{})
		if err == nil || !strings.Contains(err.Error(), want) || s.Index() != before {
			t.Errorf("%v, want %q and no write", err, want)
		}
	}
}

// newVolumeControl returns a swarm with the volumes a:data, b:data and dead:db, of which b has a copy.
func newVolumeControl(t *testing.T) (*control.Control, *store.Store) {
	c, s := newEdgeControl(t)
	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		for id, state := range map[string]swarm.NodeState{"a": "ready", "b": "ready", "c": "ready", "dead": "down"} {
			n := &cluster.Node{Level: cluster.Level}
			n.ID, n.Description.Hostname, n.Status.State = id, id, state
			tx.Write(store.Create(n))
		}

		lost := &cluster.Volume{ID: "v3", Name: "db", Home: "dead"}
		lost.CopyOn, lost.Reports = []string{"a", "b"}, map[string]cluster.VolumeReport{"b": {CopyEpoch: 1}}
		tx.Write(store.Create(lost))
		tx.Write(store.Create(&cluster.Volume{ID: "v1", Name: "data", Home: "a"}))
		tx.Write(store.Create(&cluster.Volume{ID: "v2", Name: "data", Home: "b"}))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	return c, s
}

func TestVolumeRequests(t *testing.T) {
	c, s := newVolumeControl(t)
	type request = func(context.Context, cluster.VolumeRequest) error
	withoutID := func(f func(context.Context, cluster.VolumeRequest) (string, error)) request {
		return func(ctx context.Context, req cluster.VolumeRequest) error {
			_, err := f(ctx, req)
			return err
		}
	}
	move, recovery := withoutID(c.MoveVolume), withoutID(c.RecoverVolume)
	removeNode := func(ctx context.Context, req cluster.VolumeRequest) error {
		return c.RemoveNode(ctx, req.Node, false)
	}

	for i, step := range []struct {
		do                    request
		volume, node, refusal string
	}{
		{move, "nothing", "c", `knows no volume "nothing"`},
		{move, "data", "c", "name one of a:data, b:data"},
		{move, "a:data", "z", "node z not found"},
		{move, "a:data", "a", "it is on a already"},
		{move, "a:data", "b", "which no task uses: shoal volume forget b:data"},
		{move, "a:data", "dead", "dead is down"},
		{move, "db", "c", "shoal volume recover db"},
		{move, "a:data", "c", ""},
		{move, "a:data", "c", "already moving to c"},
		{move, "b:data", "c", "c has another volume named data"},
		{withoutID(c.AdoptVolume), "data", "c", "knows volume data on c already"},
		{c.ForgetVolume, "a:data", "", "is moving"},
		{c.CancelVolumeMove, "a:data", "", ""},
		{c.CancelVolumeMove, "a:data", "", "is not moving"},
		{c.ForgetVolume, "a:data", "", ""},
		{recovery, "data", "c", "b is up"},
		{withoutID(c.AdoptVolume), "../data", "c", "invalid volume name"},
		{withoutID(c.AdoptVolume), "data", "c", ""},
		{removeNode, "", "dead", "has the data of db"},
		{recovery, "db", "a", "a has no complete replica"},
		{recovery, "db", "b", ""},
	} {
		before := s.Index()
		err := step.do(t.Context(), cluster.VolumeRequest{Volume: step.volume, Node: step.node})
		wrote := s.Index() != before
		asExpected := wrote == (step.refusal == "") && wrote == (err == nil)
		if !asExpected || !wrote && !strings.Contains(err.Error(), step.refusal) {
			t.Fatalf("step %d: wrote: %v, %v, want %q", i, wrote, err, step.refusal)
		}
	}
}

func TestRecoveryRefusesCopiesOfDifferentMoments(t *testing.T) {
	c, s := newVolumeControl(t)
	pg := specWithVolume("pg", "tables", map[string]string{cluster.LabelCopies: "3"})
	container := pg.TaskTemplate.ContainerSpec
	container.Mounts = append(container.Mounts, mount.Mount{Type: mount.TypeVolume, Source: "wal", Target: "/wal"})
	mustCreate(t, c, pg)

	_, err := s.Update(t.Context(), func(tx *store.Tx) error {
		copiedAt := map[string]map[string]int64{"tables": {"a": 9, "b": 8, "c": 1}, "wal": {"b": 3, "c": 1}}
		for name, seconds := range copiedAt {
			v := &cluster.Volume{ID: name, Name: name, Home: "dead"}
			v.Users = []cluster.VolumeUser{{Service: "pg", Slot: 1}}
			v.Reports = map[string]cluster.VolumeReport{}
			for node, at := range seconds {
				v.CopyOn = append(v.CopyOn, node)
				v.Reports[node] = cluster.VolumeReport{CopyEpoch: 1, CopiedAt: time.Unix(at, 0)}
			}
			tx.Write(store.Create(v))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	for node, want := range map[string]string{"a": "wal, of which that node has no replica", "b": "copied 5s apart"} {
		_, err := c.RecoverVolume(t.Context(), cluster.VolumeRequest{Volume: "tables", Node: node})
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "--from c") {
			t.Errorf("on %s: %v, want %q and node c", node, err, want)
		}
	}

	forced := cluster.VolumeRequest{Volume: "tables", Node: "b", Force: true}
	if _, err := c.RecoverVolume(t.Context(), forced); err != nil {
		t.Error(err)
	}
}

func TestLabelsWithoutEffectAreNamed(t *testing.T) {
	c, _ := newEdgeControl(t)
	for want, spec := range map[string]swarm.ServiceSpec{
		"put it on the volume":       labeledSpec("a", cluster.LabelCopies, "1"),
		`"shoal.copy" has no effect`: specWithVolume("b", "data", map[string]string{"shoal.copy": "1"}),
	} {
		got, err := c.CreateService(t.Context(), spec, control.UpdateOptions{})
		if err != nil || !strings.Contains(strings.Join(got.Warnings, "\n"), want) {
			t.Errorf("%+v, %v, want %q", got, err, want)
		}
	}
}
