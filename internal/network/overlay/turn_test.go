package overlay

import (
	"context"
	"testing"
)

// TestYieldingMutex checks that Lock cancels background work unless it must finish.
func TestTurn(t *testing.T) {
	var turn yieldingMutex
	began := make(chan struct{})
	go func() {
		<-began
		turn.Lock()
		defer turn.Unlock()
		began <- struct{}{}
	}()
	yielded, err := turn.runYielding(t.Context(), false, func(ctx context.Context) error {
		began <- struct{}{}
		<-ctx.Done()
		return ctx.Err()
	})
	if !yielded || err == nil {
		t.Errorf("%v, %v", yielded, err)
	}

	<-began
	yielded, err = turn.runYielding(t.Context(), true, func(ctx context.Context) error {
		turn.waiters.Add(1)
		defer turn.waiters.Add(-1)
		return ctx.Err()
	})
	if yielded || err != nil {
		t.Errorf("%v, %v", yielded, err)
	}

	turn.waiters.Add(1) // a waiter that arrived before the work started
	if yielded, _ = turn.runYielding(t.Context(), false, context.Context.Err); !yielded {
		t.Error("who waited already is not let in")
	}
}
