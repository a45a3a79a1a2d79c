package node

import (
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func TestAWorkersContainerGetsNoEmptyNamesakeUnsaid(t *testing.T) {
	ds, _ := newSwarmOfThree(t)
	spec := swarm.ServiceSpec{Mode: swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: new(uint64(1))}}}
	spec.Name, spec.Labels = "db", map[string]string{cluster.LabelData: string(cluster.DataFollow)}
	spec.Labels[cluster.LabelCompatMode] = "compose"
	spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.role==manager"}}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
		Image:  "hello:1",
		Args:   []string{"sleep"},
		Mounts: []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/d"}},
	}
	ds[0].mustRequest("POST", "/services/create", spec)

	create := func(d *testDaemon, volume string) (int, string) {
		body := `{"Image":"hello:1","HostConfig":{"Binds":["` + volume + `:/d"]}}`
		return d.request("POST", "/containers/create", body, "")
	}
	for _, d := range ds[:2] {
		waitUntil(t, "the manager has the volume's record", func() bool {
			_, out := d.request("GET", "/shoal/v1/volumes", nil, "")
			return strings.Contains(out, `"data"`)
		})
	}

	if status, out := create(ds[2], "data"); status != http.StatusBadRequest || !strings.Contains(out, "on a manager") {
		t.Errorf("with the swarm's volume: got %d %s, want a refusal", status, out)
	}
	if status, out := create(ds[2], "own"); status != http.StatusCreated || !strings.Contains(out, `"Warnings":[]`) {
		t.Errorf("with a volume of its own: got %d %s", status, out)
	}

	for _, d := range ds[:2] {
		d.stop()
		d.stop = func() {}
	}
	if status, out := create(ds[2], "data"); status != http.StatusCreated || !strings.Contains(out, "no manager") {
		t.Errorf("without a manager: got %d %s, want a warning", status, out)
	}
}
