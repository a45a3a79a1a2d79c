package store

import (
	"encoding/binary"
	"iter"

	"shoal.dev/shoal/internal/cluster"
)

// TasksInSlot returns those of [Snapshot.TasksByService] that have the slot, without reading the others.
func (s *Snapshot) TasksInSlot(serviceID string, slot int) iter.Seq[*cluster.Task] {
	prefix := binary.BigEndian.AppendUint32([]byte(serviceID+"\x00"), uint32(slot))
	return castRecords[*cluster.Task](s.tables.list(cluster.KindTask, byService, string(prefix)))
}

// PredecessorOf returns the task's [cluster.Task.Predecessor] while that occupies a node, and otherwise nil.
func (s *Snapshot) PredecessorOf(t *cluster.Task) *cluster.Task {
	if t.Predecessor == "" {
		return nil
	}
	if old, ok := Get[*cluster.Task](s, t.Predecessor); ok && old.OccupiesNode() {
		return old
	}
	return nil
}
