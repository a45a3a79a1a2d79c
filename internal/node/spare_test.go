package node

import (
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/link/pki"
)

func newNodeFromFiles(t *testing.T) *localNode {
	t.Helper()
	n := &localNode{log: slog.New(slog.DiscardHandler)}
	n.cfg.DataRoot = t.TempDir()
	if err := os.CopyFS(n.swarmDir(), os.DirFS("testdata/format-1")); err != nil {
		t.Fatal(err)
	}
	return n
}

func mustLoadOrRestore(t *testing.T, n *localNode) (*state, *pki.Identity) {
	t.Helper()
	st, err := n.loadOrRestoreState()
	if err != nil {
		t.Fatal(err)
	}

	id, err := n.loadOrRestoreIdentity(st)
	if err != nil {
		t.Fatal(err)
	}
	return st, id
}

func TestSparesRestoreAnEmptyFile(t *testing.T) {
	for _, name := range []string{"state.json", "node.pem", "root.pem", "spare/state.json", "spare/node.pem"} {
		n := newNodeFromFiles(t)
		mustLoadOrRestore(t, n) // the first start after an upgrade makes the spares
		before := readAllFiles(t, n.swarmDir())
		if err := os.Truncate(filepath.Join(n.swarmDir(), name), 0); err != nil {
			t.Fatal(err)
		}

		mustLoadOrRestore(t, n)
		if !maps.Equal(readAllFiles(t, n.swarmDir()), before) {
			t.Errorf("%s was not restored", name)
		}
		if isSpare := strings.HasPrefix(name, "spare"); !isSpare && len(n.damaged) != 1 {
			t.Errorf("%s: got the findings %v, want one", name, n.damaged)
		}
	}
}

func TestSparesFollowAutolockAndLeaveANewerFormatAlone(t *testing.T) {
	n := newNodeFromFiles(t)
	st, id := mustLoadOrRestore(t, n)
	st.UnlockKey = pki.NewUnlockKey()
	if err := st.saveWithIdentity(n.swarmDir(), id); err != nil {
		t.Fatal(err)
	}

	spares := spareDir(n.swarmDir())
	if spare, err := loadState(spares); err != nil || len(spare.RaftKey) > 0 {
		t.Errorf("got %+v and %v, want a spare without the plaintext Raft key", spare, err)
	}
	if _, err := pki.LoadIdentity(spares, nil); err == nil {
		t.Error("the spare has the private key in plaintext")
	}

	if err := (stateFormat + 1).Write(statePath(n.swarmDir()), st); err != nil {
		t.Fatal(err)
	}
	if _, err := n.loadOrRestoreState(); err == nil {
		t.Error("a file of a newer format was replaced by its spare")
	}
}

func TestADamagedSoleManagerKeepsItsLog(t *testing.T) {
	n := newNodeFromFiles(t)
	if err := os.Truncate(statePath(n.swarmDir()), 0); err != nil {
		t.Fatal(err)
	}
	before := readAllFiles(t, n.swarmDir())

	d := newTestDaemonIn(t, n.cfg.DataRoot, nil)
	defer d.stop()
	if advice := d.localSwarmInfo().Error + n.adviseOnDamage(&state{}); strings.Contains(advice, "leave") {
		t.Errorf("got %q, want no advice to leave", advice)
	}

	d.mustRequest("POST", "/swarm/leave?force=1", nil)
	d.mustRequest("POST", "/swarm/init", swarm.InitRequest{ListenAddr: d.addr, AdvertiseAddr: d.addr})
	aside, _ := filepath.Glob(filepath.Join(n.swarmDir(), setAsidePrefix+"*"))
	if len(aside) != 1 || len(n.findSetAside()) != 1 {
		t.Fatalf("got the folders %v and the findings %v, want one of each", aside, n.findSetAside())
	}

	kept := readAllFiles(t, aside[0])
	for path, want := range before {
		if got, ok := kept[strings.Replace(path, n.swarmDir(), aside[0], 1)]; !ok || got != want {
			t.Errorf("%s was not set aside intact", path)
		}
	}
}
