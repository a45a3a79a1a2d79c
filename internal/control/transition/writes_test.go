package transition_test

import (
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
)

func newDatabaseSpec(image, source string) swarm.ServiceSpec {
	spec := newSpec(image, "")
	spec.Name = "db"
	spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: source, Target: "/data"}}
	return spec
}

func TestWritesCountUnderAnySpellingOfTheVolume(t *testing.T) {
	for _, c := range []struct {
		before, after string
		isSameVolume  bool
	}{
		{"data", "data", true},
		{"data", "other", false},
		{"db-{{.Task.Slot}}", "db-1", true},
		{"db-1", "{{.Service.Name}}-{{ .Task.Slot }}", true},
		{"db-{{.Task.Slot}}", "other-{{.Task.Slot}}", false},
		{"db-{{.Node.Hostname}}", "db-{{.Node.Hostname}}", true},
	} {
		before := newDatabaseSpec("v:1", c.before)
		s := &cluster.Service{}
		s.ID, s.Spec, s.PreviousSpec = "db", newDatabaseSpec("v:2", c.after), &before

		crashed := &cluster.Task{ServiceName: "db"}
		crashed.ID, crashed.ServiceID, crashed.Slot, crashed.Spec = "crashed", s.ID, 1, s.Spec.TaskTemplate
		crashed.Status.State = swarm.TaskStateFailed
		crashed.Notes = cluster.NewTaskNotes(&cluster.Writes{Volumes: []string{c.after}, IsFinal: true}, nil)

		records := store.New()
		store.NewLocal(records)
		groups := []store.Group{{Changes: []store.Change{store.Create(crashed)}}}
		if _, _, err := records.Propose(t.Context(), groups); err != nil {
			t.Fatal(err)
		}

		got := transition.Return{To: &before}.FindNewWrites(records.Snapshot(), s)
		if got.MayHaveChanged != c.isSameVolume {
			t.Errorf("a write to %s may have changed %s: got %t, want %t", c.after, c.before, got.MayHaveChanged, c.isSameVolume)
		}
	}
}
