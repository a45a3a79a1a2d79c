package main

import (
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"shoal.dev/shoal/compat/transcript"
)

// TestImport runs the scripts in testdata/import against two toy swarms: the destination, and $OTHER, which stands in
// for a Docker swarm.
func TestImport(t *testing.T) {
	cmds := transcript.Commands()
	cmds["until"] = cmdUntil
	testscript.Run(t, testscript.Params{Dir: "testdata/import", Cmds: cmds, Setup: func(e *testscript.Env) error {
		sock, _, err := serveToySwarm(e)
		if err != nil {
			return err
		}

		other, _, err := serveToySwarm(e)
		e.Vars = append(e.Vars, "GORACE=atexit_sleep_ms=0", "HOME="+e.WorkDir,
			"DOCKER_HOST=unix://"+sock, "OTHER=unix://"+other)
		return err
	}})
}
