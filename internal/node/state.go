package node

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/moby/moby/api/types/swarm"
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
	// logDamage explains why the Raft log is unusable and what to do; see suspendDamaged.
	logDamage string
	// Bootstrap is true if this node created the swarm.
	Bootstrap bool `json:",omitempty"`
}

func newRaftKey() []byte {
	k := make([]byte, 32)
	rand.Read(k) // never returns an error
	return k
}

func statePath(dir string) string { return filepath.Join(dir, "state.json") }

// loadState reads state.json. It returns nil if the node is not in a swarm.
func loadState(dir string) (*state, error) {
	data, err := os.ReadFile(statePath(dir))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	var s state
	if err := json.Unmarshal(data, &s); err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", statePath(dir), err)
	}

	return &s, nil
}

// save writes state.json. With autolock, RaftKey is stored encrypted.
func (s *state) save(dir string) error {
	data, err := json.MarshalIndent(s.onDisk(), "", "\t")
	if err != nil {
		return err
	}

	return writeFileAtomic(statePath(dir), data)
}

// writeFileAtomic durably replaces a file. After a crash it has either the old or the new content.
func writeFileAtomic(path string, data []byte) error {
	tmp := path + ".new"
	f, err := os.OpenFile(tmp, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}

	_, err = f.Write(data)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(tmp, path); err != nil {
		return err
	}

	d, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}

	return errors.Join(d.Sync(), d.Close())
}
