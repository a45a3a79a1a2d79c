package consensus

import (
	"io"

	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/cluster/store"
)

// Probe lets the simulator observe and intercept a manager's writes to its disk and store. Its methods run on Raft's
// goroutines and may block, as a disk does.
type Probe interface {
	// BeforeWrite is called before each disk write. An error simulates a disk failure. Only writes of entries may
	// fail, because Raft cannot continue without storing its term and vote.
	BeforeWrite(w DiskWrite) error
	// AfterWrite is called once the write is durable.
	AfterWrite(w DiskWrite)
	// Applied is called after the store has applied an entry, in log order.
	Applied(s *store.Store, index uint64, entry []byte)
	// Restored is called after the store was restored from a snapshot.
	Restored(s *store.Store)
}

// DiskWrite describes one disk write.
type DiskWrite struct {
	// Entries lists the indexes of the log entries written. It is empty for a write to the stable store.
	Entries []uint64
	// Key names the stable store value written, such as the term or the vote.
	Key string
}

// raftStorage is Raft's durable state, apart from snapshots.
type raftStorage interface {
	raft.LogStore
	raft.StableStore
}

// wrapWithProbe returns Raft's storage and state machine, instrumented with c.Probe if that is set.
func (c Config) wrapWithProbe(logs *logStore) (raftStorage, raft.FSM) {
	f := &fsm{c.Store}
	if c.Probe == nil {
		return logs, f
	}
	return &probedDisk{logs, c.Probe}, &probedFSM{f, c.Probe}
}

type probedDisk struct {
	*logStore
	probe Probe
}

func (d *probedDisk) write(w DiskWrite, do func() error) error {
	if err := d.probe.BeforeWrite(w); err != nil {
		return err
	}
	if err := do(); err != nil {
		return err
	}

	d.probe.AfterWrite(w)
	return nil
}

func (d *probedDisk) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

func (d *probedDisk) StoreLogs(ls []*raft.Log) error {
	var w DiskWrite
	for _, l := range ls {
		w.Entries = append(w.Entries, l.Index)
	}
	return d.write(w, func() error { return d.logStore.StoreLogs(ls) })
}

func (d *probedDisk) Set(key, val []byte) error {
	return d.write(DiskWrite{Key: string(key)}, func() error { return d.logStore.Set(key, val) })
}

func (d *probedDisk) SetUint64(key []byte, val uint64) error {
	return d.write(DiskWrite{Key: string(key)}, func() error { return d.logStore.SetUint64(key, val) })
}

type probedFSM struct {
	*fsm
	probe Probe
}

func (f *probedFSM) Apply(l *raft.Log) any {
	r := f.fsm.Apply(l)
	f.probe.Applied(f.store, l.Index, l.Data)
	return r
}

func (f *probedFSM) ApplyBatch(logs []*raft.Log) []any {
	out := f.fsm.ApplyBatch(logs)
	for _, l := range logs {
		if l.Type == raft.LogCommand {
			f.probe.Applied(f.store, l.Index, l.Data)
		}
	}
	return out
}

func (f *probedFSM) Restore(r io.ReadCloser) error {
	err := f.fsm.Restore(r)
	f.probe.Restored(f.store)
	return err
}
