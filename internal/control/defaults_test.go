package control_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

// createWithEmptyOptions creates the service web.
func createWithEmptyOptions(t *testing.T) (c *control.Control, s *store.Store, id string) {
	t.Helper()
	c, s = newEdgeControl(t)

	web := spec("web", 1)
	web.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{}
	container := web.TaskTemplate.ContainerSpec
	container.Privileges = &swarm.Privileges{Seccomp: &swarm.SeccompOpts{}, AppArmor: &swarm.AppArmorOpts{}}
	container.Mounts = []mount.Mount{{Type: "bind", Source: "/a", Target: "/a", BindOptions: &mount.BindOptions{}}}
	return c, s, mustCreate(t, c, web)
}

func TestDockersDefaultsAreShownAndChangeNothingWhenSentBack(t *testing.T) {
	c, s, id := createWithEmptyOptions(t)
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
