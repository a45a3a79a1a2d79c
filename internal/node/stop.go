package node

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"shoal.dev/shoal/internal/link/protocol"
)

// initSystemTimeout bounds a question to the init system, which is at its busiest during a shutdown.
const initSystemTimeout = 10 * time.Second

// announceStop tells a manager that this daemon stops and its tasks go on, unless they end with the machine. The
// membership must have stopped, so that no heartbeat follows.
func (m *member) announceStop(n *localNode) error {
	shuttingDown := n.machine.ShuttingDown
	if shuttingDown == nil {
		shuttingDown = isShuttingDown
	}
	if shuttingDown() {
		n.log.Info("the machine is shutting down: its tasks are replaced in seconds")
		return nil
	}

	return m.sayFarewell(context.Background(), n, protocol.PathStopped)
}

// watchReboots returns a function that reports whether the machine is shutting down, or has been started since a time.
// It leaves a mark in execRoot, which does not outlast a reboot.
func watchReboots(execRoot string) func(since time.Time) bool {
	mark := filepath.Join(execRoot, "booted")
	if filepath.IsAbs(mark) {
		_ = os.Mkdir(mark, 0o700) // after the daemon's first start it exists
	}

	return func(since time.Time) bool {
		info, err := os.Stat(mark)
		return err == nil && (info.ModTime().After(since) && info.ModTime().Before(time.Now()) || isShuttingDown())
	}
}

// isShuttingDown asks the init system whether the machine is going down. If there is none to ask, the leader still
// notices when the machine ceases to answer.
func isShuttingDown() bool {
	ctx, cancel := context.WithTimeout(context.Background(), initSystemTimeout)
	defer cancel()

	if _, err := os.Stat("/run/systemd/system"); err == nil {
		state, _ := exec.CommandContext(ctx, "systemctl", "is-system-running").Output() // fails unless "running"
		return strings.TrimSpace(string(state)) == "stopping"
	}

	// System V's runlevel prints the previous and the current level. 0 is halt, and 6 is reboot.
	out, _ := exec.CommandContext(ctx, "runlevel").Output()
	_, level, _ := strings.Cut(strings.TrimSpace(string(out)), " ")
	return level == "0" || level == "6"
}
