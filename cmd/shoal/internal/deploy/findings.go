package deploy

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
)

const (
	// logTailLines and maxLogTailSize (in bytes) limit the log excerpt shown for a failed task.
	logTailLines   = 5
	maxLogTailSize = 16 << 10
	// logTailTimeout keeps a node that does not answer from stalling the progress display.
	logTailTimeout = 2 * time.Second
)

// A line of a log that matches both patterns reports a failed connection to the container itself.
var (
	namesLoopback   = regexp.MustCompile(`\blocalhost\b|\b127\.0\.0\.1\b|[^\w:]::1\b`)
	namesFailedDial = regexp.MustCompile(`(?i)refused|(cannot|can't|could not|failed to|unable to) connect`)
)

const localhostHint = "In a container, localhost is that container itself. To reach another service, " +
	"use its name in the Compose file as the host name."

// formatFinding returns a finding as it is shown below its service.
func formatFinding(f cluster.Finding) string { return progress.Wrap("  "+f.String(), "    ") }

// describeFindings returns the lines below the row of a service that the rollout waits for. An exit is followed by the
// program's last lines, which usually hold the cause.
func (b *board) describeFindings(ctx context.Context, view serviceView) string {
	var lines strings.Builder
	tails := map[string]string{}
	for _, f := range view.Findings {
		isOfEarlierDeploy := f.IsOutdated && !f.WasRolledBack
		if isOfEarlierDeploy || f.Kind == cluster.FindingCertificate {
			continue
		}

		fmt.Fprintln(&lines, formatFinding(f))
		if f.Kind != cluster.FindingExit {
			continue
		}

		tail, isRead := b.logTails[view.Name][f.TaskID]
		if !isRead {
			logCtx, cancel := context.WithTimeout(ctx, logTailTimeout)
			tail = readLogTail(logCtx, b.cli.Client(), f.TaskID)
			cancel()
		}
		tails[f.TaskID] = tail
		lines.WriteString(tail)
	}

	b.logTails[view.Name] = tails
	return lines.String()
}

// printFindings prints each finding with the last lines of its task.
func printFindings(ctx context.Context, w io.Writer, api client.APIClient, findings []cluster.Finding) {
	for _, f := range findings {
		fmt.Fprintln(w, formatFinding(f))
		if f.TaskID == "" || f.Kind == cluster.FindingNodeDown {
			continue
		}

		fmt.Fprint(w, readLogTail(ctx, api, f.TaskID))

		// A node of an older version does not report the output of a health check, so ask for it.
		if f.Kind == cluster.FindingExit || f.Kind == cluster.FindingWaiting {
			found, _ := api.TaskInspect(ctx, f.TaskID, client.TaskInspectOptions{}) // a zero task prints nothing
			printFailedCheck(ctx, w, api, found.Task)
		}
	}
}

// warnOfFindings prints what keeps visitors from the services of a revision that is live.
func (r *rollout) warnOfFindings(printer *progress.Printer) {
	for _, s := range r.services {
		for _, f := range s.Findings {
			// Many programs exit until their database is up. That is over once the revision is live.
			isLasting := s.IsDown || slices.Contains(lastingKinds, f.Kind)
			if isLasting && !f.IsOutdated {
				printer.Warnf("service %s: %s", s.Name, f)
			}
		}
	}
}

// lastingKinds lists the findings that hold although all tasks run.
var lastingKinds = []cluster.FindingKind{
	cluster.FindingLoopback, cluster.FindingWrongPort, cluster.FindingNotListening, cluster.FindingIdlePort,
	cluster.FindingCertificate, cluster.FindingNoAddress,
}

// readLogTail returns the last lines of a task's log as they are shown, or "" if it cannot be read.
func readLogTail(ctx context.Context, api client.APIClient, task string) string {
	options := client.TaskLogsOptions{ShowStdout: true, ShowStderr: true, Tail: strconv.Itoa(logTailLines)}
	logs, err := api.TaskLogs(ctx, task, options)
	if err != nil {
		return ""
	}
	defer logs.Close()

	var out bytes.Buffer
	_, _ = stdcopy.StdCopy(&out, &out, io.LimitReader(logs, maxLogTailSize)) // partial output is fine
	return quoteLog(out.String())
}

// quoteLog marks each line as a program's output, and adds a hint if the program has failed to connect to localhost.
func quoteLog(log string) string {
	var quoted strings.Builder
	dialsLoopback := false
	for line := range strings.Lines(log) {
		fmt.Fprintln(&quoted, progress.Quote(line))
		if namesLoopback.MatchString(line) && namesFailedDial.MatchString(line) {
			dialsLoopback = true
		}
	}

	if dialsLoopback {
		fmt.Fprintln(&quoted, progress.Wrap("  "+localhostHint, "  "))
	}
	return quoted.String()
}
