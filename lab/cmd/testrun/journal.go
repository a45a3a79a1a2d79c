package main

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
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

// formatVerdict returns the closing lines: whether all jobs have passed, and which of them had failed before.
func (jn *journal) formatVerdict(jobs []job) string {
	var text strings.Builder
	passed, failed := 0, 0
	for _, j := range jobs {
		switch {
		case jn.has(j, passedSuffix):
			passed++
			if jn.has(j, failedSuffix) {
				fmt.Fprintf(&text, "FLAKY  %s passed only when repeated: %s\n", j.name, jn.path(j, failedSuffix))
			}
		case jn.has(j, failedSuffix):
			failed++
		}
	}

	if passed == len(jobs) {
		fmt.Fprintf(&text, "Commit %s is green: all %d jobs have passed.\n", jn.commit, passed)
		return text.String()
	}

	fmt.Fprintf(&text, "Commit %s is NOT green: of %d jobs, %d failed and %d did not end. make test-long runs those.\n",
		jn.commit, len(jobs), failed, len(jobs)-passed-failed)
	return text.String()
}
