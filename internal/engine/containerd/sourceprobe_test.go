package containerd

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/engine"
)

func TestSourceProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hung atomic.Int32
		back := make(chan struct{})
		probes := sourceProbes{touch: func(path string) {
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

		expect("/nfs", true, sourceProbeTimeout)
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
func TestUnresponsiveSourceCostsItsContainer(t *testing.T) {
	fx := sharedFixture(t)
	e, source := fx.engine, t.TempDir()
	options := map[string]string{"type": "none", "o": "bind", "device": source}
	backed := must(e.CreateVolume(t.Context(), volume.CreateRequest{DriverOpts: options})).Name
	t.Cleanup(func() { _ = e.RemoveVolume(context.Background(), backed, true) })

	specs := map[string]engine.Spec{} // by container ID
	for kind, name := range map[mount.Type]string{mount.TypeBind: source, mount.TypeVolume: backed} {
		spec := engine.Spec{
			Config:     &container.Config{Image: "busybox:test", Cmd: []string{"true"}},
			HostConfig: &container.HostConfig{Mounts: []mount.Mount{{Type: kind, Source: name, Target: "/d"}}},
		}
		specs[fx.create(t, spec)] = spec
	}

	e.sources.mu.Lock()
	e.sources.pending[source] = &sourceProbe{done: make(chan struct{})} // long overdue
	e.sources.mu.Unlock()

	for id, spec := range specs {
		_, _, createErr := e.Create(t.Context(), spec)
		for call, err := range map[string]error{"create": createErr, "start": e.Start(t.Context(), id)} {
			if err == nil || !strings.Contains(err.Error(), "does not respond: "+source) {
				t.Errorf("%s with a %s: %v", call, spec.HostConfig.Mounts[0].Type, err)
			}
		}
	}

	if responsive, found := e.findResponsiveBinds(t.Context(), e.ledger.All())[source]; responsive || !found {
		t.Error("the next daemon would look for its socket there")
	}
}
