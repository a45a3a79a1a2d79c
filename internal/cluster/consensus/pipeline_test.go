package consensus

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// Raft stops reading a pipeline at the first failed response but may send a few more requests. If those blocked,
// replication to the member would stall and the leader could not shut down.
func TestAPipelineThatNobodyReadsHoldsUpNobody(t *testing.T) {
	follower := raft.NewNetworkTransport(listen(t, "127.0.0.1:0"), 1, time.Second, nil)
	defer follower.Close()
	done := make(chan struct{})
	defer close(done)
	go func() {
		for {
			select {
			case rpc := <-follower.Consumer():
				rpc.Respond(&raft.AppendEntriesResponse{}, nil)
			case <-done:
				return
			}
		}
	}()

	leader := newTransport(raft.NewNetworkTransport(listen(t, "127.0.0.1:0"), 1, time.Second, nil))
	defer leader.Close()
	p, err := leader.AppendEntriesPipeline("there", follower.LocalAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()

	sent := make(chan error, 1)
	go func() {
		for range 5 {
			if _, err := p.AppendEntries(&raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{}); err != nil {
				sent <- err
				return
			}
		}

		sent <- nil
	}()

	select {
	case err := <-sent:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(20 * time.Second):
		t.Error("the pipeline blocks on unread responses")
	}
}
