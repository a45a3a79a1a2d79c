package containerd

import (
	"bytes"
	"fmt"
	"os"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/engine/ledger"
)

// hasEnded says whether a container's first process has ended, also in the moment before its end is recorded, in which the
// shim refuses everything in words of its own.
func (e *Engine) hasEnded(c *ledger.Container) bool {
	if _, err := shimdata.ReadExit(e.exitPath(c.ID)); err == nil {
		return true
	}

	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", c.State.Pid))
	if err != nil {
		return true
	}

	// The state follows the program's name, which may hold anything, in parentheses (proc_pid_stat(5)).
	state := stat[bytes.LastIndexByte(stat, ')')+1:]
	return bytes.HasPrefix(state, []byte(" Z")) || bytes.HasPrefix(state, []byte(" X"))
}

// orEnded is why something could not be done to a container that ran: err, or that it has ended.
func (e *Engine) orEnded(c *ledger.Container, err error) error {
	if err == nil || !e.hasEnded(c) {
		return err
	}
	return ledger.Errorf(errdefs.ErrConflict, "container %s is not running", c.ID)
}
