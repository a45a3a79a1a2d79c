package console

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestClientCannotTakeTheManagersMemory(t *testing.T) {
	f := newFixture(t)
	f.server.cfg.Client = filepath.Join(t.TempDir(), "shoal")
	must(0, os.WriteFile(f.server.cfg.Client, []byte("#!/bin/sh\neval \"$(cat)\" >&2\n"), 0o700))

	c := &call{server: f.server, api: f.server.engine()}
	must(0, c.runStackCommand(t.Context(), []byte("ulimit -d; cat /proc/self/oom_score_adj")))
	wantText(t, c.warnings, "[1048576 1000]")

	err := c.runStackCommand(t.Context(), []byte("echo 'fatal error: runtime: out of memory'; exit 2"))
	if err == nil || !strings.Contains(err.Error(), "more than 1024 MiB") {
		t.Errorf("got %v, want the limit", err)
	}
}
