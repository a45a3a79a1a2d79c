package child

import (
	"context"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/wait"
)

// reapInterval is how long an ended process is left to the code that started it.
const reapInterval = time.Minute

// reapOrphans collects ended processes that nobody waits for, until ctx ends. As the first process of its namespace,
// BuildKit inherits what git leaves behind. Collecting any child at once would take exit codes away from os/exec.
func reapOrphans(ctx context.Context) {
	var endedBefore map[int]bool
	for wait.Sleep(ctx, reapInterval) == nil {
		ended := findEndedChildren()
		for pid := range ended {
			if endedBefore[pid] {
				_, _ = unix.Wait4(pid, nil, unix.WNOHANG, nil) // the next round tries again
			}
		}

		endedBefore = ended
	}
}

// findEndedChildren returns the IDs of the children that can be collected.
func findEndedChildren() map[int]bool {
	ended := map[int]bool{}
	entries, _ := os.ReadDir("/proc") // the next round tries again
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}

		var info unix.Siginfo
		err = unix.Waitid(unix.P_PID, pid, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
		if err == nil && info.Signo != 0 {
			ended[pid] = true
		}
	}

	return ended
}
