package main

import (
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"shoal.dev/shoal/compat/transcript"
)

// TestImport runs the scripts of testdata/import against two swarms that are real but for their containers: the one that services
// are brought to, and $OTHER in the place of Docker's.
func TestImport(t *testing.T) {
	cmds := transcript.Commands()
	cmds["until"] = cmdUntil
	testscript.Run(t, testscript.Params{Dir: "testdata/import", Cmds: cmds, Setup: func(e *testscript.Env) error {
		sock, _, err := serveToySwarm(e)
		if err != nil {
			return err
		}

		other, _, err := serveToySwarm(e)
		e.Vars = append(e.Vars, "GORACE=atexit_sleep_ms=0", "HOME="+e.WorkDir, "DOCKER_HOST=unix://"+sock, "OTHER=unix://"+other)
		return err
	}})
}
