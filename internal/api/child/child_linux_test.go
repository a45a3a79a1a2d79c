package child

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newScript(t *testing.T, script string) *Program {
	p := &Program{Path: filepath.Join(t.TempDir(), "shoal"), Dir: t.TempDir()}
	if err := os.WriteFile(p.Path, []byte("#!/bin/sh\nread -r job\n"+script), 0o700); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestAChildIsLimitedAndGetsItsSecretOnlyAsInput(t *testing.T) {
	t.Setenv("OF_THE_DAEMON", "hush")
	p := newScript(t, `ulimit -d; echo "$* $(env | grep -c hush) $(echo "$job" | grep -c hush)"; touch left
echo '{"Digest":"d"}' >&3; read -r order; echo "$order"`)

	var out strings.Builder
	err := p.Run(t.Context(), Call{
		Job:      shoalapi.ChildJob{Remotes: []shoalapi.GitRemote{{Secret: "hush"}}},
		Output:   &out,
		Errors:   io.Discard,
		OnReport: func(r shoalapi.ChildReport) *shoalapi.ChildOrder { return &shoalapi.ChildOrder{Apply: r.Digest == "d"} },
	})

	const want = "1048576\nstack follow-child 0 1\n{\"Apply\":true}\n"
	if left, _ := os.ReadDir(p.Dir); err != nil || out.String() != want || len(left) > 0 {
		t.Errorf("got %q, %v and the files %v, want %q", &out, err, left, want)
	}
}

func TestAChildsEndIsExplained(t *testing.T) {
	for script, want := range map[string]string{
		"echo 'fatal error: runtime: out of memory' >&2; exit 2": "more than 1024 MiB",
		"echo 'chroot: not permitted' >&2; exit 1":               "exit status 1: chroot: not permitted",
		"echo {} >&3; read -r never":                             "too late",
		"":                                                       "install shoal beside shoald",
	} {
		p := newScript(t, script)
		if script == "" {
			p.Path += "-missing"
		}

		ctx, cancel := context.WithCancelCause(t.Context())
		expire := func(shoalapi.ChildReport) *shoalapi.ChildOrder {
			cancel(errors.New("too late"))
			return nil
		}
		var shown strings.Builder
		err := p.Run(ctx, Call{Output: io.Discard, Errors: &shown, OnReport: expire})
		if !strings.Contains(fmt.Sprint(err), want) || strings.Contains(shown.String(), "fatal") {
			t.Errorf("%s: got %v after %q, want %q and no crash", script, err, &shown, want)
		}
		cancel(nil)
	}
}
