package observe

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/tasklog"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// logTailTimeout keeps a node that does not answer from stalling the progress display.
	logTailTimeout = 2 * time.Second
	// slowStart is how long a task may take to become ready before its log is shown. The log is then read again at the
	// same interval.
	slowStart = 15 * time.Second
	// clockSkew is how far the clock that dates a task's log may be behind the daemon's.
	clockSkew = time.Second
)

const interruptNote = "Ctrl-C ends only this wait: the swarm goes on with the rollout."

// logTail is the excerpt of a task's log, and when it was read.
type logTail struct {
	text   string
	readAt time.Time
}

// formatFinding returns a finding as it is shown below its service.
func formatFinding(f cluster.Finding) string { return progress.Wrap("  "+f.String(), "    ") }

// describeFindings returns the lines below the row of a service that the rollout waits for. An exit or a slow start is
// followed by lines of the program's log, which usually hold the cause. now is the daemon's time.
func (p *progressTable) describeFindings(
	ctx context.Context,
	view serviceView,
	now time.Time,
) (lines string, hasFindings bool) {
	var out strings.Builder
	tails := map[string]logTail{}
	addTail := func(task string, mayGrow bool) {
		tail, isRead := p.logTails[view.Name][task]
		if !isRead || (mayGrow && now.Sub(tail.readAt) >= slowStart) {
			logCtx, cancel := context.WithTimeout(ctx, logTailTimeout)
			tail = logTail{tasklog.Read(logCtx, p.cli.Client(), task), now}
			cancel()
		}
		tails[task] = tail
		out.WriteString(tail.text)
	}

	isRollingBack := status.HasUpdateState(&view.api, swarm.UpdateStateRollbackStarted)
	for _, f := range view.Findings {
		isOfEarlierDeploy := f.IsOutdated && !f.WasRolledBack
		if isOfEarlierDeploy || slices.Contains(finalKinds, f.Kind) {
			continue
		}

		// A terminal erases these lines. A log gets the cause of a rollback once, at its end.
		hasFindings = true
		if isRollingBack && !p.cli.Out().IsTerminal() {
			continue
		}

		fmt.Fprintln(&out, formatFinding(f))
		if f.Kind == cluster.FindingExit {
			addTail(f.TaskID, false)
		}
	}

	isSlow := func(t swarm.Task) bool {
		return t.Status.State == swarm.TaskStateStarting && now.Sub(t.Status.Timestamp) >= slowStart
	}
	if i := slices.IndexFunc(view.tasks, isSlow); i >= 0 && len(tails) == 0 {
		addTail(view.tasks[i].ID, true)
		p.noteInterrupt()
	}

	p.logTails[view.Name] = tails
	return out.String(), hasFindings
}

// finalKinds lists the findings that do not explain a wait. They are printed when the revision is live.
var finalKinds = []cluster.FindingKind{cluster.FindingCertificate, cluster.FindingKilled, cluster.FindingWarning}

// noteInterrupt says once that the user need not sit through a long wait.
func (p *progressTable) noteInterrupt() {
	if !p.printed[interruptNote] {
		p.printed[interruptNote] = true
		p.printer.Printf("%s", interruptNote)
	}
}

// readNewLogLines returns the excerpt of a task's log, unless the progress has left the same lines in the output.
func (r *rollout) readNewLogLines(ctx context.Context, api client.APIClient, task string, until time.Time) string {
	lines := tasklog.ReadUntil(ctx, api, task, until)
	if r.table != nil && r.table.printer.HasLogged(lines) {
		return ""
	}
	return lines
}

// noteWantedTasks records the tasks that Shoal had not begun to stop at a time, which is from before the last refresh.
func (r *rollout) noteWantedTasks(at time.Time) {
	for _, s := range r.services {
		for _, t := range s.tasks {
			if t.DesiredState == swarm.TaskStateRunning {
				r.wantedAt[t.ID] = at
			}
		}
	}
}

// findLogEnd returns the time after which the log of a finding's task is only about its stop by Shoal, or zero. Lines
// such as "npm error signal SIGTERM" would pass for the cause of the failure, and push out "listening on port 3000".
func (r *rollout) findLogEnd(f cluster.Finding) time.Time {
	at, wasSeen := r.wantedAt[f.TaskID]
	if !wasSeen || !f.WasRolledBack || !slices.Contains(unreadyKinds, f.Kind) {
		return time.Time{}
	}
	return at.Add(-clockSkew)
}

// unreadyKinds lists the findings about a program that has not ended by itself.
var unreadyKinds = []cluster.FindingKind{
	cluster.FindingLoopback, cluster.FindingWrongPort, cluster.FindingNotListening, cluster.FindingHealthCheck,
	cluster.FindingRoute,
}

// printFindings prints each finding with the excerpt of its task's log.
func (r *rollout) printFindings(ctx context.Context, w io.Writer, api client.APIClient, findings []cluster.Finding) {
	for _, f := range findings {
		if f.Kind == cluster.FindingKilled {
			continue
		}

		// The command's error, which follows, quotes the reason of the revision.
		if isRepeated := f.WasRolledBack && strings.Contains(r.outcome.Reason, f.Message); !isRepeated {
			fmt.Fprintln(w, formatFinding(f))
		}
		if !tasklog.Explains(f) {
			continue
		}

		fmt.Fprint(w, r.readNewLogLines(ctx, api, f.TaskID, r.findLogEnd(f)))
	}
}

// WarnOfFindings prints what keeps visitors from the services of a revision that is live, and the settings
// that have no effect. It leaves out the warnings that were printed with the plan. earlier holds the services
// as they were before the deploy.
func (r Snapshot) WarnOfFindings(printer *progress.Printer, printed []string, earlier []shoalapi.StackService) {
	for _, s := range r.services {
		old, existed := r.before[s.Name]
		hasNewTasks := existed && !cluster.SameTasks(&old.Spec, &s.api.Spec)
		for _, f := range s.Findings {
			// Many programs exit until their database is up. That is over once the revision is live.
			isLasting := s.IsDown || slices.Contains(persistentKinds, f.Kind)
			if f.Kind == cluster.FindingKilled {
				isLasting = hasNewTasks
			}

			// A port may be unused on purpose, and the deploy that brought that about has warned of it.
			if f.Kind == cluster.FindingIdlePort && !s.IsDown && hadFinding(earlier, s.Name, f) {
				continue
			}

			warning := fmt.Sprintf("service %s: %s", s.Name, f)
			if isLasting && !f.IsOutdated && !slices.Contains(printed, warning) {
				printer.Warnf("%s", warning)
			}
		}
	}
}

// hadFinding reports whether the named service has a finding with the same message.
func hadFinding(services []shoalapi.StackService, name string, f cluster.Finding) bool {
	isSame := func(other cluster.Finding) bool { return other.Message == f.Message && !other.IsOutdated }
	return slices.ContainsFunc(services, func(s shoalapi.StackService) bool {
		return s.Name == name && slices.ContainsFunc(s.Findings, isSame)
	})
}

// persistentKinds lists the findings that hold although all tasks run.
var persistentKinds = []cluster.FindingKind{
	cluster.FindingLoopback, cluster.FindingWrongPort, cluster.FindingNotListening, cluster.FindingIdlePort,
	cluster.FindingCertificate, cluster.FindingNoAddress, cluster.FindingWarning, cluster.FindingPaused,
}
