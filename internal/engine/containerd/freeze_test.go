package containerd

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
)

func TestShimFreezesByDeadlines(t *testing.T) {
	fx := sharedFixture(t)
	e, names := fx.engine, []string{"vol-frozen"}
	t.Cleanup(func() { _ = e.RemoveVolume(context.Background(), names[0], true) })
	id := fx.startAndAwaitReady(t, ": >/v/f; echo ready; while sleep 0.01; do echo >>/v/f; done",
		&container.HostConfig{Binds: []string{"vol-frozen:/v"}})

	file := must(e.volumes.Describe(names[0])).Dir + "/f"
	writesWithin := func(limit time.Duration) bool {
		before := must(os.Stat(file)).Size()
		return poll(limit, func() bool { return must(os.Stat(file)).Size() > before })
	}
	still := func(context.Context) error {
		if writesWithin(100 * time.Millisecond) {
			return errors.New("the container writes")
		}
		return nil
	}

	if err := e.FreezeVolumes(t.Context(), names, time.Hour, still); err != nil || !writesWithin(time.Minute) {
		t.Fatalf("a freeze and its thaw: %v", err)
	}

	_ = e.tasks.Freeze(e.withNamespace(t.Context()), id, time.Now().Add(200*time.Millisecond)) // may be too late
	if !writesWithin(time.Minute) {
		t.Fatal("a freeze that nobody ends lasts")
	}

	endLease := func() {
		err := errors.Join(e.LeaseVolume(t.Context(), names[0], time.Now()),
			e.FreezeVolumes(t.Context(), names, time.Hour, still), // waits for the kernel
			still(t.Context()))
		if err != nil {
			t.Fatalf("after the lease: %v", err)
		}
	}

	endLease()
	err := e.LeaseVolume(t.Context(), names[0], time.Now().Add(time.Hour))
	if err != nil || !writesWithin(time.Minute) {
		t.Fatalf("after a renewal: %v", err)
	}

	endLease()
	if err := e.Remove(t.Context(), id, true); err != nil {
		t.Fatal(err)
	}
}
