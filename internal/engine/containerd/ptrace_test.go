package containerd

import (
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// A process that calls PTRACE_TRACEME makes its parent, the shim or shoal-init, its tracer.
func TestPtraceStopIsNoExit(t *testing.T) {
	fx := sharedFixture(t)
	bind := fx.buildTestProgram(t, "traced")

	for _, withInit := range []bool{false, true} {
		for _, cause := range []string{"signal", "exec"} {
			t.Run(fmt.Sprintf("%s,init=%t", cause, withInit), func(t *testing.T) {
				code, out := fx.runToExit(t, engine.Spec{
					Config:     &container.Config{Cmd: []string{"/traced/traced", cause}},
					HostConfig: &container.HostConfig{Binds: []string{bind}, Init: &withInit},
				})
				if code != 7 {
					t.Errorf("exit code %d, want 7; output: %s", code, out)
				}
			})
		}
	}
}
