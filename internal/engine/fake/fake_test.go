package fake

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/enginetest"
	netfake "shoal.dev/shoal/internal/network/fake"
)

func TestConformance(t *testing.T) {
	enginetest.Run(t, func(t *testing.T) enginetest.Fixture {
		e := New()
		e.Sandboxes = portConflictNetwork{&netfake.Network{}}
		t.Cleanup(e.Close)
		err := errors.Join(e.AddImage("busybox:test"), e.AddRemoteImage("registry.test/team/busybox:1"))
		if err != nil {
			t.Fatal(err)
		}

		return enginetest.Fixture{
			Engine:  e,
			Image:   "busybox:test",
			Remote:  "registry.test/team/busybox:1",
			Command: func(steps ...string) []string { return []string{strings.Join(steps, "; ")} },
		}
	})
}

// portConflictNetwork publishes any port except enginetest.TakenPort.
type portConflictNetwork struct{ *netfake.Network }

func (n portConflictNetwork) Attach(ctx context.Context, id string, a engine.Attachment) (engine.Sandbox, error) {
	for _, p := range a.Ports {
		if p.First == enginetest.TakenPort {
			return engine.Sandbox{}, errdefs.ErrConflict.WithMessage("Bind for 0.0.0.0:666 failed: port is already allocated")
		}
	}
	return n.Network.Attach(ctx, id, a)
}

// In a synctest bubble, an hour's sleep takes no real time and leaks nothing.
func TestVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := New()
		e.AnyImage, e.PullTime, e.StartTime = true, time.Minute, time.Second
		begin := time.Now()
		if err := e.Pull(t.Context(), "web:1", engine.PullOptions{}, nil); err != nil {
			t.Fatal(err)
		}

		id, _, err := e.Create(t.Context(), engine.Spec{Config: &container.Config{
			Image: "web:1",
			Cmd:   []string{"sleep", "1h;", "exit", "9"},
		}})
		if err != nil {
			t.Fatal(err)
		}

		if err := e.Start(t.Context(), id); err != nil {
			t.Fatal(err)
		}

		ch, err := e.Wait(t.Context(), id, container.WaitConditionNotRunning)
		if err != nil {
			t.Fatal(err)
		}

		if r := <-ch; r.ExitCode != 9 || r.Err != nil {
			t.Errorf("ended with %+v; want 9", r)
		}

		if took := time.Since(begin); took != time.Hour+time.Minute+time.Second {
			t.Errorf("took %s; want 1h1m1s", took)
		}
	})
}

func TestFaultInjection(t *testing.T) {
	e := New()
	t.Cleanup(e.Close)
	ctx := context.Background()
	if err := e.AddImage("web:1"); err != nil {
		t.Fatal(err)
	}

	id, _, err := e.Create(ctx, engine.Spec{Config: &container.Config{Image: "web:1", Cmd: []string{"/hello"}}})
	if err != nil {
		t.Fatal(err)
	}

	if err := e.Start(ctx, id); err != nil {
		t.Fatal(err)
	}

	if err := e.Crash(id, 11); err != nil {
		t.Fatal(err)
	}

	if i, err := e.Inspect(ctx, id); err != nil || i.State.ExitCode != 11 || i.State.Running {
		t.Errorf("after the crash: %+v, %v", i.State, err)
	}

	if err := e.Crash(id, 11); err == nil {
		t.Error("a container that had ended crashed again")
	}
}
