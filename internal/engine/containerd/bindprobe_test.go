package containerd

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

func TestBindProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hung atomic.Int32
		back := make(chan struct{})
		probes := bindProbes{touch: func(path string) {
			if path == "/nfs" {
				hung.Add(1)
				<-back
			}
		}}

		expect := func(path string, fails bool, after time.Duration) {
			t.Helper()
			began := time.Now()
			err := probes.check(t.Context(), path)
			if (err != nil) != fails || fails && !strings.Contains(err.Error(), path) || time.Since(began) != after {
				t.Errorf("%s: %v after %s", path, err, time.Since(began))
			}
		}

		expect("/nfs", true, bindProbeTimeout)
		expect("/nfs", true, 0)
		expect("/local", false, 0)
		if hung.Load() != 1 {
			t.Errorf("%d system calls hang", hung.Load())
		}

		close(back)
		synctest.Wait()
		expect("/nfs", false, 0)
	})
}

// The source here does respond, so a call that gets past the probe succeeds.
func TestUnresponsiveBindCostsItsContainer(t *testing.T) {
	fx := sharedFixture(t)
	e, source := fx.engine, t.TempDir()
	spec := engine.Spec{
		Config:     &container.Config{Image: "busybox:test", Cmd: []string{"true"}},
		HostConfig: &container.HostConfig{Mounts: []mount.Mount{{Type: mount.TypeBind, Source: source, Target: "/d"}}},
	}
	id := fx.create(t, spec)

	e.binds.mu.Lock()
	e.binds.pending[source] = &bindProbe{done: make(chan struct{})} // long overdue
	e.binds.mu.Unlock()

	_, _, createErr := e.Create(t.Context(), spec)
	for call, err := range map[string]error{"create": createErr, "start": e.Start(t.Context(), id)} {
		if err == nil || !strings.Contains(err.Error(), "bind source path does not respond: "+source) {
			t.Errorf("%s: %v", call, err)
		}
	}

	if e.findResponsiveBinds(t.Context(), []*ledger.Container{must(e.ledger.Find(id))})[source] {
		t.Error("the next daemon would look for its socket there")
	}
}
