// Package tasklog quotes the few lines of a task's log that say why the task does not work. The deploy, `status` and
// `service explain` all show these same lines.
package tasklog

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/logquery"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// searchedLines is how far back an error is looked for. Java's stack traces have a hundred lines and more.
	searchedLines = 300
	// maxReadSize is the number of bytes after which the search is given up for a plain tail.
	maxReadSize = 1 << 20
	// readTimeout keeps a node that does not answer from stalling the command.
	readTimeout = 2 * time.Second
)

// Read returns the excerpt of a task's log as it is shown. It returns "" if the log cannot be read, as by a viewer.
func Read(ctx context.Context, api client.APIClient, task string) string {
	return ReadUntil(ctx, api, task, time.Time{})
}

// ReadUntil is [Read] without the lines after a time, unless that is zero.
func ReadUntil(ctx context.Context, api client.APIClient, task string, until time.Time) string {
	log, isWhole := readTail(ctx, api, task, searchedLines, until)
	if !isWhole {
		log, _ = readTail(ctx, api, task, tailLines, until)
	}
	return Quote(log)
}

// ReadCause is [Read] for the task of the most telling finding. It returns "" if no log can explain that finding.
func ReadCause(ctx context.Context, api client.APIClient, findings []cluster.Finding) string {
	i := slices.IndexFunc(findings, status.IsCause)
	if i < 0 || !Explains(findings[i]) {
		return ""
	}

	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	return Read(ctx, api, findings[i].TaskID)
}

// Explains reports whether a finding is about a task whose log may say more.
func Explains(f cluster.Finding) bool {
	isFromOutside := f.Kind == cluster.FindingNodeDown || f.Kind == cluster.FindingPaused
	return f.TaskID != "" && !isFromOutside && f.Kind != cluster.FindingKilled
}

// readTail returns the last lines of a log. isWhole is false if they are too long, so that their end is missing.
func readTail(
	ctx context.Context,
	api client.APIClient,
	task string,
	lines int,
	until time.Time,
) (log string, isWhole bool) {
	// Docker's API has no "until" for the logs of a task.
	options := client.TaskLogsOptions{ShowStdout: true, ShowStderr: true, Tail: strconv.Itoa(lines)}
	options.Timestamps = !until.IsZero()
	logs, err := api.TaskLogs(ctx, task, options)
	if err != nil {
		return "", true
	}
	defer logs.Close()

	stream, _ := io.ReadAll(io.LimitReader(logs, maxReadSize)) // partial output is fine
	log = decodeStream(stream)
	if options.Timestamps {
		log = cutAfter(log, until)
	}
	return log, len(stream) < maxReadSize
}

// cutAfter returns the lines of a log with timestamps up to a time, without those timestamps.
func cutAfter(log string, until time.Time) string {
	var kept strings.Builder
	for line := range strings.Lines(log) {
		stamp, rest, _ := strings.Cut(line, " ")
		switch at, err := time.Parse(time.RFC3339Nano, stamp); {
		case err != nil:
			kept.WriteString(line)
		case at.After(until):
			return kept.String()
		default:
			kept.WriteString(rest)
		}
	}
	return kept.String()
}

// decodeStream returns the text of a log. The log of a task with a terminal is plain text. Any other consists of
// frames, which begin with the number of their stream.
func decodeStream(stream []byte) string {
	if len(stream) == 0 || stream[0] > byte(stdcopy.Systemerr) {
		return string(stream)
	}

	var out strings.Builder
	_, _ = stdcopy.StdCopy(&out, &out, bytes.NewReader(stream)) // the last frame may be cut off
	return out.String()
}

// Quote returns the excerpt of a log, with each line marked as a program's output.
func Quote(log string) string {
	log = string(logquery.StripColors([]byte(log))) // they would hide the words that mark an error

	var quoted strings.Builder
	for _, line := range chooseLines(slices.Collect(strings.Lines(log))) {
		fmt.Fprintln(&quoted, progress.Quote(line))
	}

	return quoted.String()
}
