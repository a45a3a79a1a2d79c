package agent

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestPriorityLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newPriorityLimiter(1)
		release, err := l.acquire(t.Context(), "web", priorityNormal)
		if err != nil {
			t.Fatal(err)
		}

		var order []string
		wait := func(ctx context.Context, name string, prio priority) {
			go func() {
				release, err := l.acquire(ctx, "web", prio)
				if err != nil {
					return
				}

				order = append(order, name)
				release()
			}()
			synctest.Wait()
		}
		gone, cancel := context.WithCancel(t.Context())
		wait(t.Context(), "create 1", priorityNormal)
		wait(gone, "create 2", priorityNormal)
		wait(t.Context(), "start 1", priorityUrgent)
		wait(t.Context(), "start 2", priorityUrgent)
		cancel()
		synctest.Wait()
		release()
		synctest.Wait()
		if d := cmp.Diff([]string{"start 1", "start 2", "create 1"}, order); d != "" {
			t.Error(d)
		}

		if l.active != 0 || len(l.calls) != 0 {
			t.Errorf("%d permits and the calls %v are left", l.active, l.calls)
		}
	})
}

func TestHangingCallsHoldUpOnlyTheirService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit, tasks = 4, 100
		l := newPriorityLimiter(limit)
		hanging := make(chan func(), tasks)
		for range tasks {
			go func() {
				if release, err := l.acquire(t.Context(), "nfs", priorityUrgent); err == nil {
					hanging <- release
				}
			}()
		}
		synctest.Wait()

		for _, want := range []time.Duration{permitTimeout, 0} {
			began := time.Now()
			release, err := l.acquire(t.Context(), "web", priorityNormal)
			if err != nil || time.Since(began) != want {
				t.Fatalf("another service got %v after %s, want a permit after %s", err, time.Since(began), want)
			}
			release()
		}

		time.Sleep(10 * permitTimeout)
		if len(hanging) != limit {
			t.Errorf("%d calls hang at once", len(hanging))
		}

		(<-hanging)()
		synctest.Wait()
		if len(hanging) != limit || l.active != 1 {
			t.Errorf("after one has ended, %d calls hang, and %d of them count", len(hanging), l.active)
		}
	})
}
