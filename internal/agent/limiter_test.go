package agent

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
)

func TestPriorityLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newPriorityLimiter(1)
		if err := s.acquire(t.Context(), priorityNormal); err != nil {
			t.Fatal(err)
		}

		var order []string
		wait := func(ctx context.Context, name string, prio priority) {
			go func() {
				if err := s.acquire(ctx, prio); err != nil {
					return
				}

				order = append(order, name)
				s.release()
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
		s.release()
		synctest.Wait()
		if d := cmp.Diff([]string{"start 1", "start 2", "create 1"}, order); d != "" {
			t.Error(d)
		}

		if s.free != 1 {
			t.Errorf("%d permits are free at the end", s.free)
		}
	})
}
