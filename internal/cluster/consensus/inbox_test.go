package consensus

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
)

// forgetfulTransport loses the answer to the first entries after the first snapshot.
type forgetfulTransport struct {
	*raft.NetworkTransport
	snapshots atomic.Int32
	hasLost   atomic.Bool
}

func (f *forgetfulTransport) InstallSnapshot(
	id raft.ServerID,
	to raft.ServerAddress,
	args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	f.snapshots.Add(1)
	return f.NetworkTransport.InstallSnapshot(id, to, args, resp, data)
}

func (f *forgetfulTransport) AppendEntries(
	id raft.ServerID,
	to raft.ServerAddress,
	args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	err := f.NetworkTransport.AppendEntries(id, to, args, resp)
	if len(args.Entries) > 0 && f.snapshots.Load() > 0 && !f.hasLost.Swap(true) {
		return errors.New("lost")
	}
	return err
}

func TestAnAnswerIsLostAfterASnapshot(t *testing.T) {
	var f forgetfulTransport
	leader := startGroup(t, 1, func(c *Config) {
		tolerateStalls(c)
		f.NetworkTransport = raft.NewNetworkTransport(c.Layer, 1, rpcTimeout, io.Discard)
		c.Transport, c.Tuning.TrailingLogs = &f, 1
	})[0]
	for i := range 5 {
		mustWrite(t, leader, fmt.Sprint("t", i))
	}
	if err := leader.raft.Snapshot().Error(); err != nil {
		t.Fatal(err)
	}

	late := startMember(t, "late", "127.0.0.1:0", t.TempDir(), tolerateStalls)
	if err := leader.raft.AddNonvoter("late", raft.ServerAddress(late.addr), 0, 0).Error(); err != nil {
		t.Fatal(err)
	}

	eventually(t, "an answer is lost", f.hasLost.Load)
	mustWrite(t, leader, "last")
	eventually(t, "it has caught up", func() bool { return hasTask(late, "last") || f.snapshots.Load() > 10 })
	if got := f.snapshots.Load(); got != 1 {
		t.Errorf("it got %d snapshots, want 1", got)
	}
}
