package main

import (
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/test/need"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// commitAndOpen makes a new commit in root, and returns its journal.
func commitAndOpen(t *testing.T, root string) *journal {
	t.Helper()
	need.Programs(t, "git")
	cmd := exec.Command("sh", "-ec", `git init; echo bin >>.gitignore; git add .
		git -c user.name=a -c user.email=a@example.org commit -m next`)
	cmd.Dir, cmd.Env = root, []string{"PATH=" + os.Getenv("PATH")}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}

	jn, err := openJournal(t.Context(), root)
	check(t, err)
	return jn
}

func passOneTest(events io.Writer) bool {
	io.WriteString(events, `{"Action": "pass", "Package": "a", "Test": "TestA"}`+"\n")
	return true
}

func TestJournalResumes(t *testing.T) {
	jn := commitAndOpen(t, t.TempDir())
	shards := []string{"a", "b", "c"}
	jobs := []job{
		{name: "a/passes", shard: "a"}, {name: "lab:TestFails", shard: "b"}, {name: "stopped, no race", shard: "c"},
	}
	want := func(passed int, verdict string) {
		t.Helper()
		c := newCounter(io.Discard)
		left, err := jn.replay(c, jobs)
		check(t, err)

		got := jn.formatVerdict(shards, jobs)
		if c.passed != passed || len(left) != len(jobs)-passed || !strings.Contains(got, verdict) {
			t.Errorf("got %v, %d jobs left and %q; want %d passed and %q", c, len(left), got, passed, verdict)
		}
	}

	ctx, stop := context.WithCancel(t.Context())
	check(t, jn.record(ctx, jobs[0], passOneTest))
	check(t, jn.record(ctx, jobs[1], func(io.Writer) bool { return false }))
	stop()
	if err := jn.record(ctx, jobs[2], passOneTest); !errors.Is(err, context.Canceled) {
		t.Errorf("a stopped job: got %v, want it canceled", err)
	}

	want(1, "NOT green: 1 of 3 shards have passed.\n  passed: a\n  failed: b\n  unfinished: c\n")

	check(t, jn.record(t.Context(), jobs[1], passOneTest))
	check(t, jn.record(t.Context(), jobs[2], passOneTest))
	want(3, "is green")
	want(3, "FLAKY  lab:TestFails")

	jn = commitAndOpen(t, jn.root)
	want(0, "NOT green: 0 of 3 shards have passed.\n  not run: a b c\n")
}

func TestJournalRefusesChangedFiles(t *testing.T) {
	jn, j := commitAndOpen(t, t.TempDir()), job{name: "a"}
	check(t, os.WriteFile(filepath.Join(jn.root, "new.go"), nil, 0o644))

	if err := jn.record(t.Context(), j, passOneTest); err == nil || jn.has(j, passedSuffix) {
		t.Errorf("got %v, want an error and no record", err)
	}
	if got, err := openJournal(t.Context(), jn.root); got != nil || err != nil {
		t.Errorf("got %v, %v; want no journal", got, err)
	}
}
