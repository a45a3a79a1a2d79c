//go:build !race

package swarm

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// A manager that has lost its log must not start afresh: it has forgotten its votes and acknowledged entries.
func TestALostLogIsNamedAtTheStart(t *testing.T) {
	lose := map[string]func(string) error{
		"deleted": os.Remove,
		"emptied": func(name string) error { return os.Truncate(name, 0) },
	}
	runScenario(t, 3, 1, func(t *testing.T, w *world) {
		w.createService(t, "web", 2)
		w.mustSettle(t)
		for how, do := range lose {
			for _, h := range w.hosts[:2] { // the founder, and a manager that joined
				h.stop()
				name := filepath.Join(h.disk, "swarm", "raft", "log.db")
				kept := name + ".kept"
				if err := copyTree(name, kept); err != nil {
					t.Fatal(err)
				}

				if err := do(name); err != nil {
					t.Fatal(err)
				}

				h.start()
				var info struct{ Swarm swarm.Info }
				err := h.get(t.Context(), "/info", &info)
				if err != nil || info.Swarm.LocalNodeState != swarm.LocalNodeStateError ||
					!strings.Contains(info.Swarm.Error, name) ||
					!strings.Contains(info.Swarm.Error, "lost or emptied") {
					t.Errorf("%s of %s: %s %q, %v", how, h.name, info.Swarm.LocalNodeState, info.Swarm.Error, err)
				}

				if resp, err := w.call(h, requestTimeout, http.MethodGet, "/nodes", nil); err != nil ||
					!strings.Contains(resp.message(), "docker swarm leave --force") {
					t.Errorf("%s of %s: it answers %d %s, %v", how, h.name, resp.status, resp.message(), err)
				}

				h.stop()
				if err := os.Rename(kept, name); err != nil {
					t.Fatal(err)
				}

				h.start()
				w.mustSettle(t)
			}
		}
	})
}

// The manual's repair of the only manager puts its folder back from a snapshot, which lacks what the workers have seen.
func TestWorkersReturnToAManagerFromASnapshot(t *testing.T) {
	runScenario(t, 1, 2, func(t *testing.T, w *world) {
		w.createService(t, "web", 3)
		w.mustSettle(t)

		h, before := w.hosts[0], w.containers()
		folder := filepath.Join(h.disk, "swarm")
		h.stop()
		if err := copyTree(folder, folder+".kept"); err != nil {
			t.Fatal(err)
		}

		h.start()
		for i := range 100 {
			w.createService(t, fmt.Sprint("idle", i), 0)
		}
		w.createService(t, "later", 3)
		w.mustSettle(t)

		h.stop()
		w.mu.Lock()
		h.superseded = true // its log diverges from here on
		w.mu.Unlock()
		if err := errors.Join(os.RemoveAll(folder), os.Rename(folder+".kept", folder)); err != nil {
			t.Fatal(err)
		}

		h.start()
		advanceTime(time.Minute)
		if after := w.containers(); !maps.Equal(before, after) {
			t.Errorf("got the tasks %v, want those of the snapshot, %v", after, before)
		}
	})
}

// A new leader may take long to catch up. Nodes cannot open sessions meanwhile, so it must not mark them down or move
// their tasks.
func TestALeaderThatIsLongBehindMissesNobody(t *testing.T) {
	runScenario(t, 3, 2, func(t *testing.T, w *world) {
		w.createService(t, "web", 5)
		w.mustSettle(t)
		before := w.containers()
		quick := make(chan struct{})
		go func() {
			defer close(quick)
			w.slowEntries(20*time.Second, 11*time.Second, w.hosts[:3]...)
		}()
		w.downFor(time.Second, false, w.hosts[:3]...)
		<-quick
		w.mustSettle(t)
		if after := w.containers(); !maps.Equal(before, after) {
			t.Errorf("tasks ran %v and now %v", before, after)
		}
	})
}

// A swarm restored from the backup of an autolocked swarm keeps the unlock key, the only one that the user has.
func TestARestoredSwarmIsLockedByTheOldKey(t *testing.T) {
	runScenario(t, 1, 1, func(t *testing.T, w *world) {
		w.createService(t, "web", 1)
		w.mustSettle(t)
		old, h := w.hosts[0], w.hosts[1]
		must := func(h *host, method, path string, body any) response {
			t.Helper()
			resp, err := w.call(h, membershipTimeout, method, path, body)
			if err != nil || resp.status != http.StatusOK {
				t.Fatalf("%s %s: %d %s, %v", method, path, resp.status, resp.message(), err)
			}

			return resp
		}
		key := func(h *host) (k swarm.UnlockKeyResponse) {
			t.Helper()
			err := json.Unmarshal(must(h, http.MethodGet, "/swarm/unlockkey", nil).body, &k)
			if err != nil || k.UnlockKey == "" {
				t.Fatalf("%s has unlock key %q, %v", h.name, k.UnlockKey, err)
			}

			return k
		}
		var s swarm.Swarm
		if err := json.Unmarshal(must(old, http.MethodGet, "/swarm", nil).body, &s); err != nil {
			t.Fatal(err)
		}

		s.Spec.EncryptionConfig.AutoLockManagers = true
		must(old, http.MethodPost, fmt.Sprintf("/swarm/update?version=%d", s.Version.Index), s.Spec)
		want := key(old)
		backup := must(old, http.MethodPost, "/shoal/v1/swarm/backup", nil).body

		must(h, http.MethodPost, "/swarm/leave?force=1", nil)
		w.mu.Lock()
		h.superseded = true // its log diverges from here on
		w.mu.Unlock()
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost,
			"/shoal/v1/swarm/restore?advertise="+h.ip+":2377", bytes.NewReader(backup))
		r.Header.Set("Content-Type", "application/vnd.shoal.backup")
		rec := httptest.NewRecorder()
		h.daemon().api.ServeHTTP(rec, r)
		if rec.Code != http.StatusOK {
			t.Fatalf("restoring: %d %s", rec.Code, rec.Body)
		}

		if got := key(h); got != want {
			t.Errorf("the restored swarm has another unlock key: %v, want %v", got, want)
		}

		h.crash(false)
		h.start()
		state := func() swarm.LocalNodeState {
			var info struct{ Swarm swarm.Info }
			if err := h.get(t.Context(), "/info", &info); err != nil {
				t.Fatal(err)
			}

			return info.Swarm.LocalNodeState
		}
		if got := state(); got != swarm.LocalNodeStateLocked {
			t.Errorf("after a restart it is %s", got)
		}

		must(h, http.MethodPost, "/swarm/unlock", swarm.UnlockRequest(want))
		if got := state(); got != swarm.LocalNodeStateActive {
			t.Errorf("unlocked it is %s", got)
		}
	})
}

func TestABackupNeedsNoMajority(t *testing.T) {
	runScenario(t, 2, 0, func(t *testing.T, w *world) {
		w.hosts[1].crash(true)
		resp, err := w.call(w.hosts[0], membershipTimeout, http.MethodPost, shoalapi.PathSwarmBackup, nil)
		if err != nil || resp.status != http.StatusOK {
			t.Errorf("%d %s, %v", resp.status, resp.message(), err)
		}
	})
}
