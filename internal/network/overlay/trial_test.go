package overlay

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/test/need"
)

func TestTryKernel(t *testing.T) {
	need.Root(t)

	err := TryKernel(t.Context())
	if failed, ok := errors.AsType[*TrialError](err); ok && failed.Step == StepWireGuard {
		if !errors.Is(err, unix.EOPNOTSUPP) {
			t.Errorf("got %v, want the error of a kernel without WireGuard", err)
		}
		return
	}

	if err != nil {
		t.Fatal(err)
	}
}
