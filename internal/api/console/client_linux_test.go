package console

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestClientIsLimitedAndItsEndExplained(t *testing.T) {
	f := newFixture(t)
	for script, want := range map[string]string{
		`printf '{"Applied":true,"Warnings":["%s"]}' $(ulimit -d) >&3`: "[1048576] <nil>",
		`echo odd >&2; echo '{"Error":"wrong"}' >&3`:                   "wrong\nodd",
		`echo 'fatal error: runtime: out of memory' >&2; exit 2`:       "the stack takes more than 1024 MiB",
		`cat /proc/self/oom_score_adj >&2; exit 1`:                     "1000",
		`true`: "without a result",
	} {
		f.server.cfg.Client = filepath.Join(t.TempDir(), "shoal")
		must(0, os.WriteFile(f.server.cfg.Client, []byte("#!/bin/sh\nread -r job\n"+script), 0o700))

		c := &call{server: f.server, api: f.server.engine()}
		err := c.editStack(t.Context(), shoalapi.StackEdit{})
		if got := fmt.Sprint(c.warnings, err); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", script, got, want)
		}
	}
}
