package store

import (
	"bytes"
	"fmt"
	"runtime"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// Tasks are most of a manager's records. One costs the same whatever the size of its spec, which it shares.
func TestMemoryOfATask(t *testing.T) {
	const (
		tasks    = 5000
		maxBytes = 1400 // with its indexes
	)

	spec := swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: string(bytes.Repeat([]byte("x"), 1000))}}
	tx := New().beginTx()
	for i := range tasks {
		task := taskWithSpec(cluster.NewID(), spec)
		task.ServiceID, task.NodeID, task.Slot = fmt.Sprintf("%025d", i/100), fmt.Sprintf("%025d", i%50), i
		task.Status.State = swarm.TaskStateRunning
		task.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: task.ID + task.ID}
		tx.tables.put(nil, task)
	}

	var persisted bytes.Buffer
	if err := tx.Persist(&persisted); err != nil {
		t.Fatal(err)
	}

	s := New()
	if err := s.Restore(&persisted); err != nil {
		t.Fatal(err)
	}

	with := liveHeap()
	runtime.KeepAlive(s)
	got := (with - liveHeap()) / tasks
	t.Logf("%d bytes", got)
	if got > maxBytes {
		t.Errorf("a task takes %d bytes, want at most %d", got, maxBytes)
	}
}

func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // empties the pools

	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
