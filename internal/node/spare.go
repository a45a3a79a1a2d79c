package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/link/pki"
)

// state.json holds the only key to a manager's Raft log, so the loss of that small file would cost a sole manager the
// whole cluster state. The node therefore keeps a spare copy of it, and of its identity, and restores a damaged file
// at startup. A copy is made only from a file that has just been written or successfully read.

const stateFile = "state.json"

var identityFiles = []string{"root.pem", "node.pem"}

func spareDir(dir string) string { return filepath.Join(dir, "spare") }

// updateSpares copies files of the swarm directory to their spares. If that fails, as on a full disk, it removes the
// outdated spare, which may hold a key that autolock has encrypted since. Only a failure of that is an error.
func updateSpares(dir string, names ...string) error {
	for _, name := range names {
		if copyIfDifferent(dir, spareDir(dir), name) == nil {
			continue
		}
		if err := durable.Remove(filepath.Join(spareDir(dir), name)); err != nil {
			return err
		}
	}
	return nil
}

func copyIfDifferent(fromDir, toDir string, names ...string) error {
	if err := durable.MkdirAll(toDir, 0o700); err != nil {
		return err
	}

	for _, name := range names {
		data, err := os.ReadFile(filepath.Join(fromDir, name))
		if err != nil {
			return err
		}

		target := filepath.Join(toDir, name)
		if old, err := os.ReadFile(target); err == nil && bytes.Equal(old, data) {
			continue
		}
		if err := durable.WriteFile(target, data); err != nil {
			return err
		}
	}
	return nil
}

// writeIdentity saves the node's certificate and key, and their spares.
func (s *state) writeIdentity(dir string, id *pki.Identity) error {
	if err := pki.SaveIdentity(dir, id, s.identityKey()); err != nil {
		return err
	}
	return updateSpares(dir, identityFiles...)
}

// loadOrRestoreState is like loadState, but falls back to the spare. A missing file means that the node has left.
func (n *localNode) loadOrRestoreState() (*state, error) {
	dir := n.swarmDir()
	st, err := loadState(dir)
	if st != nil {
		n.refreshSpares(stateFile)
	}
	if err == nil || hasNewerFormat(statePath(dir)) {
		return st, err
	}

	spare, _ := loadState(spareDir(dir))
	if spare == nil {
		return nil, err
	}

	n.restoreFromSpares(err, stateFile)
	return spare, nil
}

// hasNewerFormat reports whether a later version has written a state file, which is then unreadable but not damaged.
func hasNewerFormat(path string) bool {
	var header struct{ Format durable.Format }
	data, err := os.ReadFile(path)
	return err == nil && json.Unmarshal(data, &header) == nil && header.Format > stateFormat
}

// loadOrRestoreIdentity reads the node's certificate and key, or their spares.
func (n *localNode) loadOrRestoreIdentity(st *state) (*pki.Identity, error) {
	id, err := pki.LoadIdentity(n.swarmDir(), st.RaftKey)
	if err == nil {
		n.refreshSpares(identityFiles...)
		return id, nil
	}

	spare, spareErr := pki.LoadIdentity(spareDir(n.swarmDir()), st.RaftKey)
	if spareErr != nil || spare.NodeID != st.NodeID {
		return nil, err
	}

	n.restoreFromSpares(err, identityFiles...)
	return spare, nil
}

// refreshSpares catches up after a crash between a file and its spare, and after a version that kept no spares.
func (n *localNode) refreshSpares(names ...string) {
	if err := updateSpares(n.swarmDir(), names...); err != nil {
		n.log.Warn("cannot update the spare copy of a swarm file", "error", err)
	}
}

func (n *localNode) restoreFromSpares(damage error, names ...string) {
	err := copyIfDifferent(spareDir(n.swarmDir()), n.swarmDir(), names...)
	if n.suspended.Load() != nil { // an unlock: the API is being served, and reads n.damaged
		n.log.Warn("using the spare copy of a damaged swarm file", "error", errors.Join(damage, err))
		return
	}

	effect := "it was restored from its spare copy; check the disk for errors"
	if err != nil {
		effect = "its spare copy is used, but could not replace it: " + err.Error()
	}
	n.recordDamage(durable.Damage{Cause: damage, Effect: effect})
}
