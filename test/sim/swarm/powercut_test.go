//go:build !race

package swarm

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/durable/durabletest"
)

// TestPowerCutAtEveryWrite records a swarm's life, and boots both its hosts from what a cut at each sync would leave.
func TestPowerCutAtEveryWrite(t *testing.T) {
	dir, remove := makeDiskDir(t)
	t.Cleanup(remove)
	t.Setenv("TMPDIR", dir) // for the cuts

	root := t.TempDir()
	disk := durabletest.Watch(t, root)
	onLogWrite := func(h *host) { disk.Synced(filepath.Join(h.disk, "swarm", "raft", "log.db")) }

	inBubble(t, func(t *testing.T) {
		w := newWorld(1, 2, runOptions{Dir: root, Log: logger(), OnLogWrite: onLogWrite})
		defer w.close()

		// A marker file is in exactly those cuts that come after the step was acknowledged.
		mark := func(step string, err error) {
			if err := errors.Join(err, durable.WriteFile(filepath.Join(root, step), nil)); err != nil {
				t.Fatal(err)
			}
		}
		mark("created", w.initSwarm(w.hosts[0], false))
		mark("joined", w.join(w.hosts[1], false, w.hosts[0]))
		w.createService(t, "web", 1)
		mark("deployed", nil)

		for _, role := range []swarm.NodeRole{swarm.NodeRoleManager, swarm.NodeRoleWorker} {
			if !w.updateNode(w.hosts[1], func(s *swarm.NodeSpec) { s.Role = role }) {
				t.Fatalf("the node did not become a %s", role)
			}

			w.mustSettle(t)
		}
	})

	for i, cut := range disk.AllCuts() {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			inBubble(t, func(t *testing.T) { bootAfterCut(t, cut) })
		})
	}
}

// bootAfterCut checks that acknowledged steps have survived, repeats the others, and waits for the swarm to settle.
func bootAfterCut(t *testing.T, dir string) {
	defer os.RemoveAll(dir)

	w := newWorld(1, 2, runOptions{Dir: dir, Log: logger()})
	defer w.close()

	acknowledged := func(step string) bool {
		_, err := os.Stat(filepath.Join(dir, step))
		return err == nil
	}

	for i, step := range []string{"created", "joined"} {
		var info struct{ Swarm swarm.Info }
		err := w.hosts[i].get(t.Context(), "/info", &info)
		if err != nil || info.Swarm.LocalNodeState == swarm.LocalNodeStateError ||
			acknowledged(step) && info.Swarm.NodeID == "" {
			t.Fatalf("%s: %+v, %v", w.hosts[i].name, info.Swarm, err)
		}

		w.hosts[i].setID(info.Swarm.NodeID)
	}

	first := w.hosts[0]
	if first.id() == "" {
		if err := w.initSwarm(first, false); err != nil {
			t.Fatal(err)
		}
	}

	w.retryRequest(t, http.MethodGet, "/swarm", nil, w.hosts[1])
	if err := w.readMembership(first); err != nil {
		t.Fatal(err)
	}

	// unsettledReason also joins the second host if necessary.
	for began := time.Now(); w.unsettledReason() != ""; advanceTime(time.Second) {
		if time.Since(began) > settleTimeout {
			t.Fatal(w.unsettledReason())
		}
	}

	if _, ok := w.snapshot().ServiceByName("web"); !ok && acknowledged("deployed") {
		t.Error("the service is lost")
	}
}
