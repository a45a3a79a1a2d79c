package consensus

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// raiseEpoch is an [AmendFunc] with an observable effect.
func raiseEpoch(ctx context.Context, s *store.Store) error {
	_, err := s.Update(ctx, func(tx *store.Tx) error {
		old := tx.Swarm()
		if old == nil {
			sw := &cluster.Swarm{Epoch: 1}
			tx.Write(store.Create(sw))
			return nil
		}

		sw := old.Clone().(*cluster.Swarm)
		sw.Epoch++
		tx.Write(store.PutState(sw))
		return nil
	})

	return err
}

func (m *member) config(addr string) Config {
	return Config{
		Dir:    m.dir,
		NodeID: m.id,
		Addr:   addr,
		Key:    testKey(),
		Log:    slog.New(slog.DiscardHandler),
	}
}

// checkSoleLeader checks that the member leads a group of one and accepts writes.
func (m *member) checkSoleLeader(t *testing.T, epoch uint64, taskID string) {
	t.Helper()
	eventually(t, m.id+" leads", m.IsLeader)
	servers, err := m.Servers()
	if d := cmp.Diff([]Server{{m.id, m.addr, true}}, servers); err != nil || d != "" {
		t.Errorf("its group: %v %s", err, d)
	}

	mustWrite(t, m, taskID)
	if sw := m.store.Snapshot().Swarm(); sw == nil || sw.Epoch != epoch {
		t.Errorf("the epoch is not %d: %+v", epoch, sw)
	}
}

func TestASurvivorIsMadeASwarmOfItsOwn(t *testing.T) {
	for name, opts := range map[string]func(*Config){
		"from the log":    tolerateStalls,
		"from a snapshot": func(c *Config) { tolerateStalls(c); c.SnapshotInterval, c.Tuning.TrailingLogs = 4, 1 },
	} {
		t.Run(name, func(t *testing.T) {
			ms := startGroup(t, 3, opts)
			survivor := ms[1]
			var last uint64
			for _, id := range []string{"a", "b", "c", "d", "e", "f", "g", "h"} {
				last = mustWrite(t, ms[0], id)
			}

			if err := survivor.store.WaitIndex(t.Context(), last); err != nil {
				t.Fatal(err)
			}

			if name == "from a snapshot" {
				eventually(t, "a snapshot", func() bool { return survivor.Stats().SnapshotIndex > 0 })
			}

			ms[0].Close()
			ms[2].Close()
			eventually(t, "nobody leads", func() bool { _, _, ok := survivor.Leader(); return !ok })
			if err := survivor.Close(); err != nil {
				t.Fatal(err)
			}

			if err := Recover(t.Context(), survivor.config(survivor.addr), raiseEpoch); err != nil {
				t.Fatal(err)
			}

			alone := survivor.restart(t)
			alone.checkSoleLeader(t, 1, "i")
			for _, id := range []string{"a", "h", "i"} {
				if !hasTask(alone, id) {
					t.Errorf("%s is lost", id)
				}
			}

			// Another manager joins it.
			next := startMember(t, "m9", "127.0.0.1:0", t.TempDir(), opts)
			if err := alone.AddVoter(t.Context(), next.id, next.addr); err != nil {
				t.Fatal(err)
			}

			eventually(t, "the new one has the records", func() bool {
				return hasTask(next, "a") && hasTask(next, "i")
			})

			// Recover again, after a restart at another address.
			next.Close()
			alone.Close()
			again := startMember(t, alone.id, "127.0.0.1:0", alone.dir, opts)
			again.Close()
			if err := Recover(t.Context(), again.config(again.addr), raiseEpoch); err != nil {
				t.Fatal(err)
			}

			third := again.restart(t)
			third.checkSoleLeader(t, 2, "j")
			if !hasTask(third, "a") || !hasTask(third, "i") {
				t.Error("records are lost")
			}
		})
	}
}

func TestAnEntryThatNoMajorityConfirmedIsKept(t *testing.T) {
	ms := startGroup(t, 3, nil)
	mustWrite(t, ms[0], "confirmed")
	ms[1].Close()
	ms[2].Close()
	ctx, cancel := context.WithCancel(t.Context())
	before := ms[0].Stats().LastIndex
	done := make(chan struct{})
	go func() { defer close(done); _, _ = writeTask(ctx, ms[0], "unconfirmed") }()
	eventually(t, "it is in the log", func() bool { return ms[0].Stats().LastIndex > before })
	cancel()
	<-done
	ms[0].Close()
	if err := Recover(t.Context(), ms[0].config(ms[0].addr), raiseEpoch); err != nil {
		t.Fatal(err)
	}

	m := ms[0].restart(t)
	m.checkSoleLeader(t, 1, "after")
	if !hasTask(m, "confirmed") || !hasTask(m, "unconfirmed") {
		t.Error("records are lost")
	}
}

// A recovery that is interrupted at the worst moments leaves either the old group or the new one.
func TestARecoveryThatIsTornOrRefused(t *testing.T) {
	broken := errors.New("no amendment")
	for name, c := range map[string]struct {
		tear  func(t *testing.T, m *member) // runs between Close and Recover
		amend AmendFunc
		want  string // "" succeeds
	}{
		"the amendment fails": {nil, func(context.Context, *store.Store) error { return broken }, broken.Error()},
		"an amendment of two entries": {nil, func(ctx context.Context, s *store.Store) error {
			return errors.Join(raiseEpoch(ctx, s), raiseEpoch(ctx, s))
		}, "it may write one"},
		"a half-written snapshot is left": {func(t *testing.T, m *member) {
			dir := filepath.Join(m.dir, "snapshots", "9-99-1.tmp")
			err := errors.Join(os.MkdirAll(dir, 0o700),
				os.WriteFile(filepath.Join(dir, "state.bin"), []byte("half"), 0o600))
			if err != nil {
				t.Fatal(err)
			}
		}, raiseEpoch, ""},
		"a changed log": {func(t *testing.T, m *member) {
			path := filepath.Join(m.dir, "log.db")
			data, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}

			for i := 2 * os.Getpagesize(); i < len(data); i++ {
				data[i] ^= 0xff
			}

			if err := os.WriteFile(path, data, 0o600); err != nil {
				t.Fatal(err)
			}
		}, raiseEpoch, "damaged"},
		"another key": {nil, nil, "another key"},
	} {
		t.Run(name, func(t *testing.T) {
			m := startGroup(t, 1, nil)[0]
			mustWrite(t, m, "a")
			m.Close()
			if c.tear != nil {
				c.tear(t, m)
			}

			conf := m.config(m.addr)
			if name == "another key" {
				conf.Key = make([]byte, keySize)
			}

			err := Recover(t.Context(), conf, c.amend)
			if c.want == "" {
				if err != nil {
					t.Fatal(err)
				}

				m.restart(t).checkSoleLeader(t, 1, "b")
				return
			}

			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Fatalf("%v, want %q", err, c.want)
			}

			if name == "a changed log" {
				return
			}

			old := m.restart(t)
			eventually(t, "it has its record", func() bool { return hasTask(old, "a") })
			if old.store.Snapshot().Swarm() != nil {
				t.Error("a recovery that failed changed the records")
			}
		})
	}

	t.Run("between the snapshot and the log", func(t *testing.T) {
		m := startGroup(t, 2, nil)[0]
		mustWrite(t, m, "a")
		m.Close()
		kept, err := os.ReadFile(filepath.Join(m.dir, "log.db"))
		if err != nil {
			t.Fatal(err)
		}

		if err := Recover(t.Context(), m.config(m.addr), raiseEpoch); err != nil {
			t.Fatal(err)
		}

		// Simulate a crash before the old log was deleted.
		if err := os.WriteFile(filepath.Join(m.dir, "log.db"), kept, 0o600); err != nil {
			t.Fatal(err)
		}

		alone := m.restart(t)
		alone.checkSoleLeader(t, 1, "b")
		if !hasTask(alone, "a") {
			t.Error("a record is lost")
		}
	})
}

func TestSeed(t *testing.T) {
	s := store.New()
	store.NewLocal(s)
	_, err := s.Update(t.Context(), func(tx *store.Tx) error { tx.Write(store.Create(newTask("a"))); return nil })
	if err != nil {
		t.Fatal(err)
	}

	l := listen(t, "127.0.0.1:0")
	l.Close()
	m := &member{id: "m0", addr: l.Addr().String(), dir: t.TempDir()}
	if err := Seed(m.config(m.addr), s); err != nil {
		t.Fatal(err)
	}

	if err := Seed(m.config(m.addr), s); err == nil || !strings.Contains(err.Error(), "already contains a swarm's log") {
		t.Errorf("a second seed: %v", err)
	}

	m = m.restart(t)
	eventually(t, "it leads", m.IsLeader)
	if i := mustWrite(t, m, "b"); i <= s.Index() {
		t.Errorf("the index went back to %d", i)
	}

	m.Close()
	m = m.restart(t)
	if !hasTask(m, "a") {
		t.Error("the record is lost")
	}

	eventually(t, "and what was written after", func() bool { return hasTask(m, "b") })
}
