package shimdata

import (
	"testing"
	"testing/synctest"
)

func TestQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue()
		half := make([]byte, maxQueuedBytes/2)
		pushed := 0
		go func() {
			for q.Push(half) {
				pushed++
			}
		}()
		synctest.Wait()
		if pushed != 2 {
			t.Errorf("%d pushes completed; want 2", pushed)
		}

		if b, more := q.Pop(); !more || len(b) != len(half) {
			t.Error("nothing came out")
		}

		synctest.Wait()
		if pushed != 3 {
			t.Errorf("%d pushes completed after one Pop", pushed)
		}

		q.Finish()
		synctest.Wait()
		for range 2 {
			if _, more := q.Pop(); !more {
				t.Error("Finish discarded queued items")
			}
		}

		if _, more := q.Pop(); more || pushed != 3 {
			t.Errorf("the finished queue is not empty, or %d pushes completed instead of 3", pushed)
		}

		q = NewQueue()
		q.LiftLimit()
		for range 5 {
			if !q.Push(half) {
				t.Error("Push failed after LiftLimit")
			}
		}

		q.Drop()
		if _, more := q.Pop(); more || q.Push(half) {
			t.Error("Push or Pop succeeded after Drop")
		}

		q = NewQueue()
		ended := false
		go func() { _, more := q.Pop(); ended = !more }()
		synctest.Wait()
		q.Drop()
		synctest.Wait()
		if !ended {
			t.Error("Drop did not unblock Pop")
		}
	})
}
