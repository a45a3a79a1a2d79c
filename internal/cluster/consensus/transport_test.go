package consensus

import (
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// heartbeatSource is a transport whose handler a test calls.
type heartbeatSource struct {
	raft.Transport
	receive func(raft.RPC)
}

func (s *heartbeatSource) SetHeartbeatHandler(handle func(raft.RPC)) { s.receive = handle }

// A heartbeat with a new term writes to the log, which is closed right after the transport.
func TestNoHeartbeatIsHandledAfterClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := &heartbeatSource{}
		tr := newTransport(source)
		handled, written := 0, make(chan struct{})
		tr.SetHeartbeatHandler(func(raft.RPC) {
			handled++
			<-written
		})
		go source.receive(raft.RPC{})
		synctest.Wait()

		closed := make(chan error, 1)
		go func() { closed <- tr.Close() }()
		synctest.Wait()
		if len(closed) > 0 {
			t.Error("Close returned while a heartbeat was being handled")
		}

		close(written)
		<-closed
		source.receive(raft.RPC{RespChan: make(chan raft.RPCResponse, 1)})
		if handled != 1 {
			t.Errorf("%d heartbeats were handled, want only the one before Close", handled)
		}
	})
}
