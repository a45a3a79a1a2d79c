package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/test/need"
)

func TestCount(t *testing.T) {
	tests := []struct {
		name   string
		events []string
		want   string
		says   []string
	}{
		{"one of each", []string{
			`{"Action":"run","Package":"p","Test":"TestA"}`,
			`{"Action":"pass","Package":"p","Test":"TestA"}`,
			`{"Action":"run","Package":"p","Test":"TestB"}`,
			`{"Action":"output","Package":"p","Test":"TestB","Output":"    b_test.go:1: broken\n"}`,
			`{"Action":"fail","Package":"p","Test":"TestB"}`,
			`{"Action":"run","Package":"p","Test":"TestC"}`,
			`{"Action":"output","Package":"p","Test":"TestC","Output":"    c_test.go:1: needs root\n"}`,
			`{"Action":"skip","Package":"p","Test":"TestC"}`,
			`{"Action":"fail","Package":"p"}`,
		}, "1 passed, 1 failed, 1 skipped", []string{"FAIL  p TestB\n", "FAIL  p TestB: b_test.go:1: broken",
			"SKIP  p TestC: c_test.go:1: needs root"}},
		{"a script's failure is repeated without its log", []string{
			`{"Action":"run","Package":"p","Test":"T"}`,
			`{"Action":"output","Package":"p","Test":"T","Output":"    testscript.go:1: WORK=$WORK\n"}`,
			`{"Action":"output","Package":"p","Test":"T","Output":"        FAIL: testdata/a.txt:4: no match\n"}`,
			`{"Action":"fail","Package":"p","Test":"T"}`,
			`{"Action":"fail","Package":"p"}`,
		}, "0 passed, 1 failed, 0 skipped", []string{"FAIL  p T: FAIL: testdata/a.txt:4: no match"}},
		{"subtests count, not what holds them", []string{
			`{"Action":"run","Package":"p","Test":"T"}`,
			`{"Action":"run","Package":"p","Test":"T/a"}`,
			`{"Action":"run","Package":"p","Test":"T/a/x"}`,
			`{"Action":"pass","Package":"p","Test":"T/a/x"}`,
			`{"Action":"pass","Package":"p","Test":"T/a"}`,
			`{"Action":"run","Package":"p","Test":"T/b"}`,
			`{"Action":"pass","Package":"p","Test":"T/b"}`,
			`{"Action":"pass","Package":"p","Test":"T"}`,
			`{"Action":"pass","Package":"p"}`,
		}, "2 passed, 0 failed, 0 skipped", []string{"ok    p"}},
		{"a failed subtest counts once", []string{
			`{"Action":"run","Package":"p","Test":"T"}`,
			`{"Action":"run","Package":"p","Test":"T/a"}`,
			`{"Action":"run","Package":"p","Test":"T/a/x"}`,
			`{"Action":"fail","Package":"p","Test":"T/a/x"}`,
			`{"Action":"fail","Package":"p","Test":"T/a"}`,
			`{"Action":"fail","Package":"p","Test":"T"}`,
			`{"Action":"fail","Package":"p"}`,
		}, "0 passed, 1 failed, 0 skipped", nil},
		{"a test that fails after its subtests passed", []string{
			`{"Action":"run","Package":"p","Test":"T"}`,
			`{"Action":"run","Package":"p","Test":"T/a"}`,
			`{"Action":"pass","Package":"p","Test":"T/a"}`,
			`{"Action":"fail","Package":"p","Test":"T"}`,
			`{"Action":"fail","Package":"p"}`,
		}, "1 passed, 1 failed, 0 skipped", nil},
		{"a package that does not build", []string{
			`{"Action":"build-output","ImportPath":"p","Output":"x.go:1: no\n"}`,
			`{"Action":"fail","Package":"p","FailedBuild":"p"}`,
		}, "0 passed, 1 failed, 0 skipped", []string{"x.go:1: no"}},
		{"a package that dies in a test", []string{
			`{"Action":"run","Package":"p","Test":"T"}`,
			`{"Action":"output","Package":"p","Test":"T","Output":"panic: x\n"}`,
			`{"Action":"fail","Package":"p"}`,
		}, "0 passed, 1 failed, 0 skipped", []string{"T did not end", "panic: x"}},
		{"slow ones", []string{
			`{"Action":"pass","Package":"p","Test":"Quick","Elapsed":4.9}`,
			`{"Action":"pass","Package":"p","Test":"Slow","Elapsed":5}`,
			`{"Action":"pass","Package":"p","Test":"Slowest","Elapsed":61.25}`,
			`{"Action":"pass","Package":"p"}`,
		}, "3 passed, 0 failed, 0 skipped", []string{"SLOW    61.2s  p Slowest\nSLOW     5.0s  p Slow\n"}},
		{"no tests", []string{`{"Action":"skip","Package":"p"}`}, "0 passed, 0 failed, 0 skipped", nil},
		{"what is no event is passed on", []string{"go: warning"},
			"0 passed, 0 failed, 0 skipped", []string{"go: warning"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var out bytes.Buffer
			c := newCounter(&out)
			if _, err := c.read(strings.NewReader(strings.Join(tt.events, "\n"))); err != nil {
				t.Fatal(err)
			}

			c.listSlowest()
			c.listSkipped()
			c.listFailed()
			if c.String() != tt.want {
				t.Errorf("%s, want %s", c, tt.want)
			}

			for _, s := range tt.says {
				if !strings.Contains(out.String(), s) {
					t.Errorf("%q is not in the output:\n%s", s, &out)
				}
			}
		})
	}
}

func TestCICountsEachTestOnce(t *testing.T) {
	need.Programs(t, "awk")

	dir, args := t.TempDir(), []string{"-f", "../../../.ci/count.awk"}
	for speed, events := range map[string][]event{
		quick: {
			{Action: "pass", Package: "shoal.dev/shoal/test/arch", Test: "TestStyle"},
			{Action: "pass", Package: "shoal.dev/shoal/p", Test: "TestRacy"},
			{Action: "fail", Package: "shoal.dev/shoal/p", Test: "TestShort"},
			{Action: "skip", Package: "shoal.dev/shoal/lab", Test: "TestEdge"},
		},
		usual: {
			{Action: "pass", Package: "test/arch", Test: "TestStyle"},
			{Action: "pass", Package: "p", Test: "TestRacy"},
			{Action: "pass", Package: "p", Test: "TestShort"},
			{Action: "pass", Package: "p", Test: "TestBubble/a"},
			{Action: "pass", Package: "lab:TestEdge", Test: "TestEdge/h2"},
			{Action: "skip", Package: "lab:TestEdge", Test: "TestEdge/h3"},
		},
		full: {
			{Action: "fail", Package: "p", Test: "TestRacy"},
			{Action: "skip", Package: "p, no race", Test: "TestBubble/a"},
		},
	} {
		c := newCounter(new(bytes.Buffer))
		for _, e := range events {
			c.add(e)
		}

		file := filepath.Join(dir, speed)
		check(t, os.WriteFile(file, []byte(strings.Join(c.results, "")), 0o644))
		args = append(args, file)
	}

	got, err := exec.CommandContext(t.Context(), "awk", args...).CombinedOutput()
	want := "FAIL  p TestRacy\nFAIL  p TestShort\n3 passed, 2 failed, 1 skipped\n"
	if string(got) != want || err != nil {
		t.Errorf("got %q and the error %v, want %q", got, err, want)
	}
}
