package consensus

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/cluster/store"
)

// fullDisk refuses entries while it is full.
type fullDisk struct{ full atomic.Bool }

func (d *fullDisk) BeforeWrite(w DiskWrite) error {
	if d.full.Load() && len(w.Entries) > 0 {
		return errors.New("no space left on device")
	}
	return nil
}
func (*fullDisk) AfterWrite(DiskWrite)                 {}
func (*fullDisk) Applied(*store.Store, uint64, []byte) {}
func (*fullDisk) Restored(*store.Store)                {}

// A follower has uncommitted entries and no disk space for the new leader's replacements. It must keep the old ones
// until it can store the new. With neither, it would lag until a restart and could be elected with a gap in its log.
func TestEntriesAreReplacedOnceThereIsRoom(t *testing.T) {
	var d fullDisk
	_, tr := raft.NewInmemTransport("m0")
	c, err := Open(Config{
		Dir:       t.TempDir(),
		NodeID:    "m0",
		Addr:      "m0",
		Transport: tr,
		Store:     store.New(),
		Key:       testKey(),
		Probe:     &d,
		Log:       slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	addr, leader := raft.NewInmemTransportWithTimeout("leader", 10*time.Second)
	leader.Connect("m0", tr)
	send := func(term, prev, prevTerm, to uint64) bool {
		t.Helper()
		r := raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{
				ProtocolVersion: raft.ProtocolVersionMax,
				ID:              []byte("leader"),
				Addr:            []byte(addr),
			},
			Term:         term,
			PrevLogEntry: prev,
			PrevLogTerm:  prevTerm,
		}
		for i := prev + 1; i <= to; i++ {
			r.Entries = append(r.Entries, &raft.Log{Index: i, Term: term, Type: raft.LogNoop})
		}

		var resp raft.AppendEntriesResponse
		if err := leader.AppendEntries("m0", "m0", &r, &resp); err != nil {
			t.Fatal(err)
		}

		return resp.Success
	}

	if !send(1, 0, 0, 9) {
		t.Fatal("the first entries were rejected")
	}

	d.full.Store(true)
	if send(2, 5, 1, 6) {
		t.Fatal("an entry was accepted on a full disk")
	}

	if last, _ := c.logs.LastIndex(); last != c.raft.LastIndex() {
		t.Errorf("the log's last index is %d, but Raft's is %d", last, c.raft.LastIndex())
	}

	d.full.Store(false)
	if !send(2, 5, 1, 6) {
		t.Error("the entry was rejected after space was freed")
	}

	if last, _ := c.logs.LastIndex(); last != 6 || c.raft.LastIndex() != 6 {
		t.Errorf("the log's last index is %d, but Raft's is %d", last, c.raft.LastIndex())
	}
}
