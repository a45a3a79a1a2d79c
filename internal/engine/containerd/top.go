package containerd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine/ledger"
)

// Top implements engine.Lifecycle. Like Docker it runs the host's ps, so the image needs none.
func (e *Engine) Top(ctx context.Context, name string, args []string) (*container.TopResponse, error) {
	if len(args) == 0 {
		args = []string{"-ef"}
	}

	if err := checkPSArgs(args); err != nil {
		return nil, err
	}

	c, err := e.ledger.Find(name)
	if err != nil {
		return nil, err
	}
	if err := ledger.CheckRunning(c); err != nil {
		return nil, err
	}

	list, err := e.tasks.Pids(e.withNamespace(ctx), c.ID)
	if err != nil {
		return nil, e.conflictIfExited(c, fmt.Errorf("processes of container %s: %w", c.ID, err))
	}

	pids := map[int]bool{}
	for _, pid := range list {
		pids[pid] = true
	}

	out, err := exec.CommandContext(ctx, "ps", args...).Output()
	if err != nil {
		if errors.Is(err, exec.ErrNotFound) {
			return nil, ledger.Errorf(errdefs.ErrNotImplemented,
				"listing a container's processes needs the program ps on the host (package procps)")
		}

		text := err.Error()
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			text = string(bytes.TrimSpace(exit.Stderr))
		}

		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "error running ps: %s", text)
	}

	return parsePS(string(out), pids)
}

// psAlias matches a renamed output column, as in "-o pid=x", that would hide the PID column parsePS needs.
var psAlias = regexp.MustCompile(`\s+([^\s]*)=\s*(pid[^\s]*)|pid=`)

func checkPSArgs(args []string) error {
	if m := psAlias.FindString(" " + strings.Join(args, " ")); m != "" {
		return ledger.Errorf(errdefs.ErrInvalidArgument,
			"specifying %q is not allowed: the PID column must not be renamed", strings.TrimSpace(m))
	}
	return nil
}

// parsePS returns the rows of ps output that belong to pids. The last column may contain spaces.
func parsePS(out string, pids map[int]bool) (*container.TopResponse, error) {
	lines := strings.Split(strings.TrimRight(out, "\n"), "\n")
	titles := strings.Fields(lines[0])
	col := slices.Index(titles, "PID")
	if col < 0 {
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "Couldn't find PID field in ps output")
	}

	top := &container.TopResponse{Titles: titles, Processes: [][]string{}}
	inContainer := false
	for _, line := range lines[1:] {
		f := strings.Fields(line)
		if len(f) <= col {
			continue
		}

		// A thread has "-" as its PID and belongs to the process above it.
		if f[col] != "-" {
			pid, err := strconv.Atoi(f[col])
			if err != nil {
				return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "Unexpected pid '%s': %s", f[col], err)
			}

			inContainer = pids[pid]
		}

		if !inContainer {
			continue
		}

		if n := len(titles); len(f) > n {
			f = append(f[:n-1:n-1], strings.Join(f[n-1:], " "))
		}

		top.Processes = append(top.Processes, f)
	}

	return top, nil
}
