package consensus

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// silentTransport simulates a dead address: requests neither succeed nor fail.
type silentTransport struct {
	raft.Transport
	closed chan struct{}
}

func (s silentTransport) AppendEntries(
	raft.ServerID,
	raft.ServerAddress,
	*raft.AppendEntriesRequest,
	*raft.AppendEntriesResponse,
) error {
	<-s.closed
	return errors.New("the transport was closed")
}

func TestAddressChangeInterruptsPendingRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := silentTransport{closed: make(chan struct{})}
		defer close(inner.closed)
		tr := newTransport(inner)
		time.AfterFunc(time.Second, tr.notifyAddrChanged)
		began := time.Now()
		err := tr.AppendEntries("m1", "old", &raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{})
		if d := time.Since(began); !errors.Is(err, errAddrChanged) || d > time.Second {
			t.Errorf("%v after %s", err, d)
		}
	})
}
