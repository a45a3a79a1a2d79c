package overlay

import (
	"context"
	"testing"
)

// TestYieldingMutex checks that Lock cancels background work unless it must finish.
func TestYieldingMutex(t *testing.T) {
	var mu yieldingMutex
	began := make(chan struct{})
	go func() {
		<-began
		mu.Lock()
		defer mu.Unlock()
		began <- struct{}{}
	}()
	yielded, err := mu.runYielding(t.Context(), false, func(ctx context.Context) error {
		began <- struct{}{}
		<-ctx.Done()
		return ctx.Err()
	})
	if !yielded || err == nil {
		t.Errorf("%v, %v", yielded, err)
	}

	<-began
	yielded, err = mu.runYielding(t.Context(), true, func(ctx context.Context) error {
		mu.waiters.Add(1)
		defer mu.waiters.Add(-1)
		return ctx.Err()
	})
	if yielded || err != nil {
		t.Errorf("%v, %v", yielded, err)
	}

	mu.waiters.Add(1) // a waiter that arrived before the work started
	yielded, _ = mu.runYielding(t.Context(), false, context.Context.Err)
	if !yielded {
		t.Error("did not yield to an earlier waiter")
	}
}
