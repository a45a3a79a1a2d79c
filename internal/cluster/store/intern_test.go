package store

import (
	"bytes"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func taskWithSpec(id string, spec swarm.TaskSpec) *cluster.Task {
	t := &cluster.Task{ServiceName: "web"}
	t.ID, t.ServiceID, t.Spec = id, "svc", spec
	t.Labels = map[string]string{"a": "b"}
	return t
}

// A task encodes to the same bytes with and without the cache, even among specs that differ in only one field.
func TestSpecCacheKeepsTheEncoding(t *testing.T) {
	spec := swarm.TaskSpec{
		ContainerSpec: &swarm.ContainerSpec{Image: "hello:1"},
		Networks:      []swarm.NetworkAttachmentConfig{{Target: "n1"}, {Target: "n2"}},
	}
	fewer, forced, placed, bare := spec, spec, spec, swarm.TaskSpec{}
	fewer.Networks = spec.Networks[:1]
	forced.ForceUpdate = 1
	placed.Placement = &swarm.Placement{Constraints: []string{"node.role==worker"}}
	m := specCache{}
	for i, s := range []swarm.TaskSpec{spec, spec, fewer, forced, placed, bare, spec} {
		task := taskWithSpec("t", s)
		v, err := m.encodable(task)
		if err != nil {
			t.Fatal(err)
		}

		got, err := Marshal(v)
		if err != nil {
			t.Fatal(err)
		}

		if want, err := Marshal(task); err != nil || !bytes.Equal(got, want) {
			t.Errorf("task %d: %x, by itself %x (%v)", i, got, want, err)
		}
	}

	if len(m) != 5 {
		t.Errorf("%d specifications were encoded, there are 5", len(m))
	}
}

// Decoded tasks with equal specs share one, and modifying a clone affects none of them.
func TestTasksShareWhatIsEqual(t *testing.T) {
	in := newInterner(2)
	decode := func(task *cluster.Task) *cluster.Task {
		t.Helper()
		b, err := Marshal(task)
		if err != nil {
			t.Fatal(err)
		}

		o, err := in.decode(cluster.KindTask, b)
		if err != nil {
			t.Fatal(err)
		}

		return o.(*cluster.Task)
	}

	spec := func(image string) swarm.TaskSpec {
		return swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: image}}
	}

	a, b, c := decode(taskWithSpec("a", spec("hello:1"))), decode(taskWithSpec("b",
		spec("hello:1"))), decode(taskWithSpec("c", spec("hello:2")))
	if a.Spec.ContainerSpec != b.Spec.ContainerSpec || a.ID != "a" || b.ID != "b" {
		t.Error("two tasks of one specification do not share it")
	}

	if c.Spec.ContainerSpec.Image != "hello:2" {
		t.Errorf("the other specification is %+v", c.Spec.ContainerSpec)
	}

	n := a.Clone().(*cluster.Task)
	n.Spec.ContainerSpec.Image, n.Labels["a"] = "other", "other"
	if b.Spec.ContainerSpec.Image != "hello:1" || b.Labels["a"] != "b" {
		t.Errorf("a change of a clone is seen in another task: %+v", b)
	}

	if d := decode(taskWithSpec("d", spec("hello:3"))); d.Spec.ContainerSpec.Image != "hello:3" || len(in.specs) != 1 {
		t.Errorf("%+v, with %d remembered of at most 2", d.Spec.ContainerSpec, len(in.specs))
	}
}

func TestStateChangeOmitsTheSpec(t *testing.T) {
	task := taskWithSpec("t", swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "a-long-name-of-an-image"}})
	task.Version.Index, task.StateVersion = 7, 8
	task.Status.State = swarm.TaskStateRunning
	data, _, err := encodeEntry(&decodedEntry{
		At:     time.Unix(1, 0),
		Groups: []Group{{Changes: []Change{PutState(task)}}},
	}, newInterner(1))
	if err != nil {
		t.Fatal(err)
	}

	if bytes.Contains(data, []byte("a-long-name-of-an-image")) {
		t.Error("the entry has the specification")
	}

	e, err := decodeEntry(data, newInterner(1))
	if err != nil {
		t.Fatal(err)
	}

	c := e.Groups[0].Changes[0]
	got := c.Value.(*cluster.Task)
	if got.Status.State != swarm.TaskStateRunning || c.ExpectState != 8 || got.ID != "t" {
		t.Errorf("%+v", c)
	}
}

func TestStatusAfterTheYear9999IsReadable(t *testing.T) {
	task := taskWithSpec("a", swarm.TaskSpec{ForceUpdate: 7})
	task.Status.State = swarm.TaskStateRunning
	want, _ := Marshal(task)

	// Today's encoder refuses such a time.
	task.Status.Timestamp = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)
	stored, _ := Marshal(task)
	readable, _ := Marshal("9999-01-01T00:00:00Z")
	unreadable, _ := Marshal("10000-01-01T00:00:00Z")
	stored = bytes.Replace(stored, readable, unreadable, 1)

	decoded, err := newInterner(1).decode(cluster.KindTask, stored)
	if err != nil {
		t.Fatal(err)
	}

	if got, _ := Marshal(decoded); !bytes.Equal(got, want) {
		t.Errorf("more than the time has changed: %+v", decoded)
	}
}
