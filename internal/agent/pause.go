package agent

import (
	"context"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
)

// A task whose container a user has paused stays running, and has a finding that says so. The freeze for a volume's
// snapshot does not change the container's state, and so is never reported.

// notifyPaused tells the task's monitor that the container may have been paused or unpaused.
func (r *runner) notifyPaused() {
	wait.Wake(r.pauseChanged)
}

// readPause asks the engine whether the container is paused.
func (m *monitor) readPause(ctx context.Context) {
	m.runner.retryUntilDone(ctx, "inspect", func() error {
		info, err := m.runner.inspectContainer(ctx)
		if err == nil {
			m.isPaused = info.State.Paused
		}
		return err
	})
}

func isPause(f *cluster.Finding) bool { return f != nil && f.Kind == cluster.FindingPaused }
