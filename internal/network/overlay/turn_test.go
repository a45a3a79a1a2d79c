package overlay

import (
	"context"
	"testing"
)

// TestTurn: a comparison ends when somebody brings a change, but not one that has to be made up for.
func TestTurn(t *testing.T) {
	var turn turn
	began := make(chan struct{})
	go func() {
		<-began
		turn.Lock()
		defer turn.Unlock()
		began <- struct{}{}
	}()
	gaveWay, err := turn.compare(t.Context(), false, func(ctx context.Context) error {
		began <- struct{}{}
		<-ctx.Done()
		return ctx.Err()
	})
	if !gaveWay || err == nil {
		t.Errorf("%v, %v", gaveWay, err)
	}

	<-began
	gaveWay, err = turn.compare(t.Context(), true, func(ctx context.Context) error {
		turn.waiting.Add(1)
		defer turn.waiting.Add(-1)
		return ctx.Err()
	})
	if gaveWay || err != nil {
		t.Errorf("%v, %v", gaveWay, err)
	}

	turn.waiting.Add(1) // it came before the comparison could be told to end
	if gaveWay, _ = turn.compare(t.Context(), false, context.Context.Err); !gaveWay {
		t.Error("who waited already is not let in")
	}
}
