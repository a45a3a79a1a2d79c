package control_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

// createWithEmptyOptions creates the service web in a swarm that a version of the level founder has made.
func createWithEmptyOptions(t *testing.T, founder, managers int) (c *control.Control, s *store.Store, id string) {
	t.Helper()
	c, s = newEdgeControl(t, managers)
	if _, err := s.Update(t.Context(), func(tx *store.Tx) error {
		sw := *tx.Swarm()
		sw.FounderLevel = founder
		tx.Write(store.PutSpec(&sw))
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	web := spec("web", 1)
	web.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{}
	container := web.TaskTemplate.ContainerSpec
	container.Privileges = &swarm.Privileges{Seccomp: &swarm.SeccompOpts{}, AppArmor: &swarm.AppArmorOpts{}}
	container.Mounts = []mount.Mount{{Type: "bind", Source: "/a", Target: "/a", BindOptions: &mount.BindOptions{}}}
	return c, s, mustCreate(t, c, web)
}

func TestNoNewDefaultsAreShownWhileAnOlderManagerMayLead(t *testing.T) {
	for name, levels := range map[string]struct{ founder, managers int }{
		"in an upgrade":                 {cluster.Level3, cluster.Level3},
		"before it is finished":         {cluster.Level3, cluster.Level4},
		"an old manager in a new swarm": {cluster.Level4, cluster.Level3},
	} {
		c, s, id := createWithEmptyOptions(t, levels.founder, levels.managers)
		stored, _ := s.Snapshot().ServiceByName("web")
		want := stored.Spec.TaskTemplate

		listed, errList := c.Services(t.Context(), nil, false)
		plain, errPlain := c.Service(t.Context(), id, false)
		full, errFull := c.Service(t.Context(), id, true)
		if err := errors.Join(errList, errPlain, errFull); err != nil {
			t.Fatal(err)
		}

		filled := full.Spec.TaskTemplate.ContainerSpec
		if diff := cmp.Diff(want, listed[0].Spec.TaskTemplate) + cmp.Diff(want, plain.Spec.TaskTemplate) +
			cmp.Diff(want.ContainerSpec.Mounts, filled.Mounts) +
			cmp.Diff(want.ContainerSpec.Privileges, filled.Privileges); diff != "" {
			t.Errorf("%s:\n%s", name, diff)
		}
	}
}

func TestDockersDefaultsAreShownAndChangeNothingWhenSentBack(t *testing.T) {
	c, s, id := createWithEmptyOptions(t, cluster.Level4, cluster.Level4)
	created, _ := s.Snapshot().ServiceByName("web")
	want, _ := json.Marshal(created.Spec.TaskTemplate)
	for _, insertDefaults := range []bool{false, true} {
		shown, err := c.Service(t.Context(), id, insertDefaults)
		if err != nil {
			t.Fatal(err)
		}

		_, err = c.UpdateService(t.Context(), id, shown.Version.Index, shown.Spec, control.UpdateOptions{})
		if err != nil {
			t.Fatal(err)
		}
	}

	listed, err := c.Services(t.Context(), nil, false)
	if err != nil {
		t.Fatal(err)
	}

	shown, _ := json.Marshal(listed[0])
	for _, field := range []string{
		`"RestartPolicy":{"Condition":"any","MaxAttempts":0}`, `"Runtime":"container"`, `"Isolation":"default"`,
		`"Propagation":"rprivate"`, `"Seccomp":{"Mode":"default"}`, `"AppArmor":{"Mode":"default"}`,
	} {
		if strings.Count(string(shown), field) != 2 {
			t.Errorf("want %s in both specs of %s", field, shown)
		}
	}

	stored, _ := s.Snapshot().ServiceByName("web")
	got, _ := json.Marshal(stored.Spec.TaskTemplate)
	if diff := cmp.Diff(string(want), string(got)); diff != "" {
		t.Errorf("the stored template has changed, which restarts tasks:\n%s", diff)
	}
}
