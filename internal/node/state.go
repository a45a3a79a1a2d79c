package node

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/durable"
)

// state is a node's persistent membership, stored in DataRoot/swarm/state.json next to its certificate.
type state struct {
	SwarmID string
	NodeID  string
	Role    swarm.NodeRole
	// ListenAddr is the address of the swarm port. Only managers open it.
	ListenAddr string
	// AdvertiseAddr is the host:port at which other nodes reach this one.
	AdvertiseAddr string
	DataPathAddr  netip.Addr
	DataPathPort  uint16
	// LinksFromAdvertised means that a worker's links have come from AdvertiseAddr, which is thus neither a NAT's nor
	// that of another interface.
	LinksFromAdvertised bool `json:",omitempty"`
	// IsBehindNAT means that the node joined as a worker that others cannot call.
	IsBehindNAT bool `json:",omitempty"`
	// Managers is the last known list of managers.
	Managers []swarm.Peer
	// JoinedBy holds the addresses given to `swarm join`, Nodes those of other nodes; see fallback.go.
	JoinedBy []string `json:",omitempty"`
	Nodes    []string `json:",omitempty"`
	// RaftKey encrypts the log and the snapshots on disk. It has 32 bytes.
	RaftKey []byte `json:",omitempty"`
	Lock
	// HasLog is true once the Raft log has had an entry; see recordHasLog.
	HasLog bool `json:",omitempty"`
	// Creating is true until `swarm init` has written the first records. A restart undoes such a membership.
	Creating bool `json:",omitempty"`
	// damage explains which of the swarm's files is unusable and what to do; see suspendDamaged.
	damage string
	// Bootstrap is true if this node created the swarm.
	Bootstrap bool `json:",omitempty"`
}

func newRaftKey() []byte {
	k := make([]byte, 32)
	rand.Read(k) // never returns an error
	return k
}

const stateFormat = durable.Format(1)

func statePath(dir string) string { return filepath.Join(dir, stateFile) }

// loadState reads state.json. It returns nil if the node is not in a swarm.
func loadState(dir string) (*state, error) {
	var s state
	switch err := stateFormat.Read(statePath(dir), &s); {
	case errors.Is(err, os.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
	case s.NodeID == "":
		return nil, fmt.Errorf("%s is damaged: it has no node ID", statePath(dir))
	}

	return &s, nil
}

// save writes state.json and its spare. With autolock, RaftKey is stored encrypted.
func (s *state) save(dir string) error {
	if err := stateFormat.Write(statePath(dir), s.onDisk()); err != nil {
		return err
	}
	return updateSpares(dir, stateFile)
}
