package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/node/config"
)

// reopenFromDisk loads the state as a starting daemon does, unlocks it with key if needed, and opens the log.
func reopenFromDisk(t *testing.T, dir string, key []byte) (*state, *pki.Identity, error) {
	t.Helper()
	st, err := loadState(dir)
	if err != nil {
		t.Fatal(err)
	}

	if st.isLocked() {
		if len(st.RaftKey) > 0 {
			t.Error("the state has both the plaintext and the sealed Raft key")
		}

		st, err = st.unlock(key)
		if err != nil {
			return nil, nil, err
		}
	}

	id, err := pki.LoadIdentity(dir, st.RaftKey)
	if err != nil {
		return nil, nil, err
	}

	return st, id, consensus.Recover(t.Context(), consensus.Config{
		Dir:    filepath.Join(dir, "raft"),
		NodeID: st.NodeID,
		Addr:   st.AdvertiseAddr,
		Key:    st.RaftKey,
		Log:    slog.New(slog.DiscardHandler),
	}, func(_ context.Context, s *store.Store) error {
		if _, ok := store.Get[*cluster.Task](s.Snapshot(), "task-w1"); !ok {
			return errors.New("the log has lost a record")
		}

		return nil
	})
}

// readAllFiles returns the contents of all files under dir, by path.
func readAllFiles(t *testing.T, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}

		data, err := os.ReadFile(path)
		out[path] = string(data)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	return out
}

// Each change of the unlock key is interrupted before, between and after its writes, with and without torn files. The
// manager must then start with the old key or the new one.
func TestACrashInTheMiddleOfALockLosesNothing(t *testing.T) {
	k1, k2 := pki.NewUnlockKey(), pki.NewUnlockKey()
	for _, c := range []struct {
		name     string
		from, to []byte
	}{{"on", nil, k1}, {"rotated", k1, k2}, {"off", k1, nil}} {
		for cut := range 3 {
			for _, torn := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, after %d writes, torn %v", c.name, cut, torn), func(t *testing.T) {
					m := newTestSwarm(t)
					m.stop()
					st := *m.st
					st.UnlockKey, st.LockVersion = c.from, 7
					if err := st.saveWithIdentity(m.dir, m.id); err != nil {
						t.Fatal(err)
					}

					next := st
					next.UnlockKey, next.LockVersion = c.to, 8
					steps := next.saveSteps(m.dir, m.id)
					if len(steps) != 2 {
						t.Fatalf("%d steps: this test must simulate a crash at each", len(steps))
					}

					for _, step := range steps[:cut] {
						if err := step(); err != nil {
							t.Fatal(err)
						}
					}

					const tornKey = "node.pem" + durable.TempSuffix
					if torn { // temporary files left by an interrupted write
						for _, name := range []string{"state.json" + durable.TempSuffix, tornKey} {
							if err := os.WriteFile(filepath.Join(m.dir, name), []byte(`{"RaftK`), 0o600); err != nil {
								t.Fatal(err)
							}
						}
					}

					key := c.from
					onDisk, err := loadState(m.dir)
					if err != nil {
						t.Fatal(err)
					}

					if onDisk.LockVersion == 8 {
						key = c.to
					}

					if _, err := pki.LoadIdentity(m.dir, nil); err == nil && onDisk.isLocked() {
						t.Error("the state is locked but the private key is in plaintext, and would never be sealed")
					}

					got, id, err := reopenFromDisk(t, m.dir, key)
					if err != nil {
						t.Fatal(err)
					}

					if id.NodeID != "m1" || !bytes.Equal(got.RaftKey, m.st.RaftKey) ||
						!bytes.Equal(got.UnlockKey, key) {
						t.Errorf("the node came back as %+v", got)
					}

					// Repeat the interrupted change. Afterwards only the new key works.
					got.UnlockKey, got.LockVersion = c.to, 8
					if err := got.saveWithIdentity(m.dir, id); err != nil {
						t.Fatal(err)
					}

					if _, _, err := reopenFromDisk(t, m.dir, c.to); err != nil {
						t.Fatal(err)
					}

					if _, err := os.Stat(filepath.Join(m.dir, tornKey)); !errors.Is(err, fs.ErrNotExist) {
						t.Errorf("the crash's leftover file still exists: %v", err)
					}

					if len(c.to) > 0 {
						before := readAllFiles(t, m.dir)
						if _, _, err := reopenFromDisk(t, m.dir, k1[:31]); !errors.Is(err, pki.ErrSeal) {
							t.Errorf("a wrong key: %v", err)
						}

						if !maps.Equal(before, readAllFiles(t, m.dir)) {
							t.Error("a wrong key changed the disk")
						}
					}
				})
			}
		}
	}
}

// No file of a locked manager contains the Raft key, the unlock key or the private key in plaintext.
func TestALockedDiskHasNoKey(t *testing.T) {
	m := newTestSwarm(t)
	me := &member{
		state:    *m.st,
		dir:      m.dir,
		identity: pki.NewHolder(m.id),
		manager:  m.Manager,
	}
	if err := me.state.saveWithIdentity(m.dir, m.id); err != nil {
		t.Fatal(err)
	}

	if sealed, err := me.applyUnlockKey(); sealed || err != nil {
		t.Fatalf("without a key: %v, %v", sealed, err)
	}

	set := func(change func(*cluster.UnlockKey)) {
		t.Helper()
		if _, err := m.Store().Update(t.Context(), func(tx *store.Tx) error {
			k, ok := store.Get[*cluster.UnlockKey](tx.Snapshot, cluster.SingletonID)
			if !ok {
				k = &cluster.UnlockKey{ID: cluster.SingletonID}
				change(k)
				tx.Write(store.Create(k))
				return nil
			}

			k = k.Clone().(*cluster.UnlockKey)
			change(k)
			tx.Write(store.PutSpec(k))
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
	key := pki.NewUnlockKey()
	set(func(k *cluster.UnlockKey) { k.Bytes = key })
	if sealed, err := me.applyUnlockKey(); !sealed || err != nil {
		t.Fatalf("locked: %v, %v", sealed, err)
	}

	raftKey, err := json.Marshal(m.st.RaftKey)
	if err != nil {
		t.Fatal(err)
	}

	unlockKey, err := json.Marshal(key)
	if err != nil {
		t.Fatal(err)
	}

	for name, data := range readAllFiles(t, m.dir) {
		for what, secret := range map[string]string{
			"the log's key": strings.Trim(string(raftKey), `"`), "the unlock key": strings.Trim(string(unlockKey), `"`),
			"the unlock key's bytes": string(key), "a private key": "BEGIN PRIVATE KEY",
		} {
			if strings.Contains(data, secret) {
				t.Errorf("%s has %s", name, what)
			}
		}
	}

	// Saving a new certificate or manager list keeps the files encrypted.
	if err := me.saveIdentity(m.id); err != nil {
		t.Fatal(err)
	}

	me.saveManagers(m.owner, []swarm.Peer{{NodeID: "m2", Addr: "198.51.100.2:2377"}})
	st, err := loadState(m.dir)
	if err != nil || !st.isLocked() || len(st.RaftKey) > 0 || len(st.Managers) != 1 || len(st.UnlockKey) > 0 {
		t.Fatalf("%+v, %v", st, err)
	}

	if _, err := pki.LoadIdentity(m.dir, nil); !errors.Is(err, pki.ErrSeal) {
		t.Errorf("the renewed private key is readable: %v", err)
	}

	// An older key, as seen during log replay, changes nothing.
	newer := me.state.LockVersion
	me.state.LockVersion = newer + 5
	set(func(k *cluster.UnlockKey) { k.Bytes = pki.NewUnlockKey() })
	for me.manager.Store().Snapshot().Index() <= newer+5 {
		if sealed, err := me.applyUnlockKey(); sealed || err != nil || !bytes.Equal(me.state.UnlockKey, key) {
			t.Fatalf("an old key was applied: %v, %v", sealed, err)
		}

		set(func(k *cluster.UnlockKey) {})
	}

	// Turn autolock off.
	set(func(k *cluster.UnlockKey) { k.Bytes = nil })
	if sealed, err := me.applyUnlockKey(); sealed || err != nil {
		t.Fatalf("unlocked: %v, %v", sealed, err)
	}

	st, err = loadState(m.dir)
	if err != nil || st.isLocked() || !bytes.Equal(st.RaftKey, m.st.RaftKey) {
		t.Errorf("%+v, %v", st, err)
	}

	if _, err := pki.LoadIdentity(m.dir, nil); err != nil {
		t.Error(err)
	}
}

// The test checks each step from a locked manager to a worker and back.
func TestADemotedManagerForgetsTheLock(t *testing.T) {
	m := newTestSwarm(t)
	m.stop()
	st := *m.st
	st.UnlockKey, st.LockVersion = pki.NewUnlockKey(), 7
	if err := st.saveWithIdentity(m.dir, m.id); err != nil {
		t.Fatal(err)
	}

	worker := st
	worker.Role, worker.RaftKey, worker.Lock = swarm.NodeRoleWorker, nil, Lock{}
	if err := worker.saveSteps(m.dir, m.id)[0](); err != nil { // the crash comes after the first write
		t.Fatal(err)
	}

	if _, _, err := reopenFromDisk(t, m.dir, st.UnlockKey); err != nil {
		t.Errorf("cut off in the middle: %v", err)
	}

	if err := st.switchRole(swarm.NodeRoleWorker, m.dir, m.id); err != nil {
		t.Fatal(err)
	}

	got, err := loadState(m.dir)
	if err != nil || got.isLocked() || got.Role != swarm.NodeRoleWorker || got.LockVersion != 0 ||
		len(got.RaftKey) > 0 {
		t.Errorf("%+v, %v", got, err)
	}

	if _, err := pki.LoadIdentity(m.dir, nil); err != nil {
		t.Errorf("a worker cannot read its own key: %v", err)
	}

	if _, err := os.Stat(filepath.Join(m.dir, "raft")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the log is still there: %v", err)
	}

	if err := st.switchRole(swarm.NodeRoleManager, m.dir, m.id); err != nil {
		t.Fatal(err)
	}

	if got, err := loadState(m.dir); err != nil || got.isLocked() || len(got.RaftKey) != 32 || bytes.Equal(got.RaftKey, m.st.RaftKey) {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestALockedNodeAnswersNothingOfTheSwarm(t *testing.T) {
	m := newTestSwarm(t)
	m.stop()
	n := &localNode{log: m.owner.log, control: control.New(nil), cfg: config.Config{DataRoot: filepath.Dir(m.dir)}}
	st := *m.st
	st.UnlockKey = pki.NewUnlockKey()
	st.Managers = []swarm.Peer{{NodeID: "m2", Addr: "198.51.100.2:2377"}}
	if err := st.saveWithIdentity(m.dir, m.id); err != nil {
		t.Fatal(err)
	}

	locked, err := loadState(m.dir)
	if err != nil {
		t.Fatal(err)
	}

	n.suspendUntilUnlock(locked)
	const words = `Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.`
	_, swarmErr := n.control.Swarm(t.Context())
	_, keyErr := n.control.UnlockKey(t.Context())
	_, healthErr := n.Health(t.Context())
	_, cutErr := n.Init(t.Context(), swarm.InitRequest{ForceNewCluster: true})
	for name, err := range map[string]error{
		"inspect": swarmErr, "key": keyErr, "health": healthErr, "force-new-cluster": cutErr,
		"backup": n.Backup(t.Context(), &bytes.Buffer{}), "update": n.control.UpdateSwarm(t.Context(),
			1, swarm.Spec{}, control.RotateFlags{}),
	} {
		if err == nil || err.Error() != words || !errdefs.IsUnavailable(err) {
			t.Errorf("%s: %v", name, err)
		}
	}

	if _, err := n.Init(t.Context(), swarm.InitRequest{}); err == nil || err.Error() != msgAlreadyInSwarm {
		t.Errorf("init: %v", err)
	}

	if err := n.Leave(t.Context(), false); err == nil || !strings.Contains(err.Error(), "Swarm is encrypted and locked. Please unlock it first") {
		t.Errorf("leave: %v", err)
	}

	if i := n.swarmInfo(); i.LocalNodeState != swarm.LocalNodeStateLocked || i.ControlAvailable ||
		i.Error != words || i.NodeID != "m1" || len(i.RemoteManagers) != 1 {
		t.Errorf("info: %+v", i)
	}

	before := readAllFiles(t, m.dir)
	if err := n.Unlock(t.Context(), swarm.UnlockRequest{UnlockKey: "x"}); err == nil || err.Error() != "invalid key string" || !errdefs.IsInvalidArgument(err) {
		t.Errorf("no key: %v", err)
	}

	wrong := pki.FormatUnlockKey(pki.NewUnlockKey())
	if err := n.Unlock(t.Context(), swarm.UnlockRequest{UnlockKey: wrong}); err == nil ||
		err.Error() != "swarm could not be unlocked: invalid key provided" || !errdefs.IsUnauthorized(err) {
		t.Errorf("the wrong key: %v", err)
	}

	if !maps.Equal(before, readAllFiles(t, m.dir)) || n.suspended.Load() == nil {
		t.Error("a wrong key changed something")
	}

	n.suspended.Store(nil)
	if err := n.Unlock(t.Context(), swarm.UnlockRequest{}); err == nil || err.Error() != control.NotInSwarm {
		t.Errorf("in no swarm: %v", err)
	}
}
