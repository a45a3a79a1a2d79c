package stack

import (
	"errors"
	"testing"
)

func TestFirstMessageIsNotCutWhereItWasWrapped(t *testing.T) {
	err := errors.New("compose.yaml:8: error: ./config may be\n  data\ncompose.yaml:9: error: another")
	if got, want := findFirstMessage(err), "compose.yaml:8: error: ./config may be data"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
