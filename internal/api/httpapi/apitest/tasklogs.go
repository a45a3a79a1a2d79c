package apitest

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/engine"
)

// brokenLogsService names a service whose log stream ends with an error.
const brokenLogsService = "broken"

// TaskLogs sends two lines per task, or three with Follow. Tail applies to all lines together.
func (f *Swarm) TaskLogs(
	ctx context.Context,
	target httpapi.LogTarget,
	o engine.LogOptions,
	open func(tty bool),
	each func(httpapi.TaskLine) error,
) error {
	if err := f.checkManager(); err != nil {
		return err
	}

	f.mu.Lock()
	var found bool
	var lines []httpapi.TaskLine
	var tty, broken bool
	for _, name := range slices.Sorted(maps.Keys(f.ByName)) {
		s := f.ByName[name]
		t := taskOf(s)
		if s.ID != target.Service && name != target.Service && t.ID != target.Task {
			continue
		}

		found, broken = true, name == brokenLogsService
		tty = s.Spec.TaskTemplate.ContainerSpec.TTY
		add := func(stream, text string) {
			lines = append(lines, httpapi.TaskLine{
				LogLine: engine.LogLine{
					Stream: stream,
					Time:   time.Unix(1700000000, int64(len(lines))).UTC(),
					Line:   []byte(text + "\n"),
				},
				NodeID:    t.NodeID,
				ServiceID: s.ID,
				TaskID:    t.ID,
			})
		}
		add("stdout", "hello from "+name)
		add("stderr", "a complaint")
		if o.Follow {
			add("stdout", "and more")
		}
	}
	f.mu.Unlock()

	if !found {
		if target.Task != "" {
			return errdefs.ErrNotFound.WithMessage("task " + target.Task + " not found")
		}

		return errdefs.ErrNotFound.WithMessage("service " + target.Service + " not found")
	}

	open(tty)
	if o.Tail >= 0 && o.Tail < len(lines) {
		lines = lines[len(lines)-o.Tail:]
	}

	for _, l := range lines {
		if l.Stream == "stdout" && !o.Stdout || l.Stream == "stderr" && !o.Stderr || l.Time.Before(o.Since) {
			continue
		}
		if err := each(l); err != nil {
			return err
		}
	}

	if broken {
		return errors.New(
			"warning: incomplete log stream. some logs could not be retrieved for the following reasons: " +
				"node n2 is not available")
	}

	return nil
}
