package prompt

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
)

func TestOnlyYesAgrees(t *testing.T) {
	for input, want := range map[string]bool{"y": true, "YES\r\n": true, "\ny\n": false, "": false, "yes?\n": false} {
		if got, err := ReadYes(t.Context(), strings.NewReader(input)); got != want || err != nil {
			t.Errorf("%q: got %t, %v; want %t", input, got, err, want)
		}
	}
}

func TestAnInterruptEndsTheWait(t *testing.T) {
	silent, typist := io.Pipe()
	defer typist.Close()

	interrupt := errors.New("interrupt")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(interrupt)

	if got, err := ReadYes(ctx, silent); got || !errors.Is(err, interrupt) {
		t.Errorf("got %t, %v; want false, %v", got, err, interrupt)
	}
}
