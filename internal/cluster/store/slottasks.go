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
