package main

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// A job's file in a journal ends in one of these.
const (
	runningSuffix = ".running"
	passedSuffix  = ".passed"
	failedSuffix  = ".failed"
)

// journal keeps the events of each job of one commit, so that a stopped run can resume. A nil journal keeps nothing.
type journal struct {
	root, commit string
}

// openJournal returns the journal of the commit that is checked out in root, or nil if the files differ from it.
func openJournal(ctx context.Context, root string) (*journal, error) {
	jn := &journal{root: root, commit: findCleanCommit(ctx, root)}
	if jn.commit == "" {
		return nil, nil
	}
	return jn, os.MkdirAll(jn.dir(), 0o755)
}

// findCleanCommit returns the commit that is checked out, or "" if there is none or the files differ from it.
func findCleanCommit(ctx context.Context, root string) string {
	changes, err := exec.CommandContext(ctx, "git", "-C", root, "--no-optional-locks", "status", "--porcelain").Output()
	if err != nil || len(changes) > 0 {
		return ""
	}

	commit, err := exec.CommandContext(ctx, "git", "-C", root, "rev-parse", "--short=12", "HEAD").Output()
	if err != nil {
		return ""
	}

	return strings.TrimSpace(string(commit))
}

func (jn *journal) dir() string { return filepath.Join(jn.root, "bin", "test-long", jn.commit) }

func (jn *journal) path(j job, suffix string) string {
	return filepath.Join(jn.dir(), url.QueryEscape(j.name)+suffix)
}

func (jn *journal) has(j job, suffix string) bool {
	_, err := os.Stat(jn.path(j, suffix))
	return err == nil
}

// replay counts the results of the jobs that have passed, and returns the other jobs.
func (jn *journal) replay(c *counter, jobs []job) ([]job, error) {
	if jn == nil {
		return jobs, nil
	}

	var left []job
	for _, j := range jobs {
		if !jn.has(j, passedSuffix) {
			left = append(left, j)
			continue
		}

		events, err := os.Open(jn.path(j, passedSuffix))
		if err != nil {
			return nil, err
		}

		_, err = c.read(events)
		events.Close()
		if err != nil {
			return nil, fmt.Errorf("%s: %w", events.Name(), err)
		}
	}

	return left, nil
}

// record calls run and keeps the events that it writes. A job that ctx has stopped has neither passed nor failed.
func (jn *journal) record(ctx context.Context, j job, run func(events io.Writer) (passed bool)) error {
	if jn == nil {
		run(io.Discard)
		return ctx.Err()
	}

	events, err := os.Create(jn.path(j, runningSuffix))
	if err != nil {
		return err
	}

	suffix := failedSuffix
	if run(events) {
		suffix = passedSuffix
	}
	if err := events.Close(); err != nil {
		return err
	}

	commit := findCleanCommit(ctx, jn.root)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if commit != jn.commit {
		return fmt.Errorf("the files are no longer those of commit %s: see git status", jn.commit)
	}

	return os.Rename(events.Name(), jn.path(j, suffix))
}

// The states of a shard.
const (
	shardPassed     = "passed"
	shardFailed     = "failed"
	shardUnfinished = "unfinished"
	shardNotRun     = "not run"
)

// judgeShard returns the state of the shard that has these jobs.
func (jn *journal) judgeShard(jobs []job) string {
	left := filter(jobs, func(j job) bool { return !jn.has(j, passedSuffix) })
	hasLeft := func(suffix string) bool {
		return slices.ContainsFunc(left, func(j job) bool { return jn.has(j, suffix) })
	}

	switch {
	case len(left) == 0:
		return shardPassed
	case hasLeft(failedSuffix):
		return shardFailed
	case len(left) < len(jobs) || hasLeft(runningSuffix):
		return shardUnfinished
	}

	return shardNotRun
}

// formatVerdict returns the closing lines: the state of each shard, and the jobs that passed only when repeated.
func (jn *journal) formatVerdict(shards []string, jobs []job) string {
	byState := map[string][]string{}
	for _, shard := range shards {
		state := jn.judgeShard(selectShard(jobs, shard))
		byState[state] = append(byState[state], shard)
	}

	passed, color := len(byState[shardPassed]), "NOT green"
	if passed == len(shards) {
		color = "green"
	}

	var text strings.Builder
	fmt.Fprintf(&text, "Commit %s is %s: %d of %d shards have passed.\n", jn.commit, color, passed, len(shards))
	for _, state := range []string{shardPassed, shardFailed, shardUnfinished, shardNotRun} {
		if len(byState[state]) > 0 {
			fmt.Fprintf(&text, "  %s: %s\n", state, strings.Join(byState[state], " "))
		}
	}

	for _, j := range jobs {
		if jn.has(j, passedSuffix) && jn.has(j, failedSuffix) {
			fmt.Fprintf(&text, "FLAKY  %s passed only when repeated: %s\n", j.name, jn.path(j, failedSuffix))
		}
	}

	return text.String()
}

// saveVerdict keeps the verdict for make long-status, which builds nothing and so cannot plan an earlier commit's jobs.
func (jn *journal) saveVerdict(verdict string) error {
	return os.WriteFile(filepath.Join(jn.dir(), "verdict"), []byte(verdict), 0o644)
}
