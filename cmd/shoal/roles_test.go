package main

import (
	"net/http"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"shoal.dev/shoal/internal/api/gate"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// TestRoles runs the scripts in testdata/roles against a toy swarm behind the gate. They have this command:
//
//	as NAME  makes the following commands those of root, anna (operator:shop) or vera (viewer:shop)
func TestRoles(t *testing.T) {
	people := map[string]cluster.Grant{"root": "admin", "anna": "operator:shop", "vera": "viewer:shop"}
	cmds := map[string]func(*testscript.TestScript, bool, []string){
		"until": cmdUntil,
		"as": func(ts *testscript.TestScript, _ bool, args []string) {
			ts.Setenv("DOCKER_HOST", ts.Getenv(strings.ToUpper(args[0])))
		},
	}

	testscript.Run(t, testscript.Params{Dir: "testdata/roles", Cmds: cmds, Setup: func(e *testscript.Env) error {
		ctl, stop, err := startToySwarm()
		if err != nil {
			return err
		}
		e.Defer(stop)
		e.Values["control"] = ctl

		api, _ := newToyAPI(ctl)
		records := func() *store.Snapshot {
			snap, _ := ctl.Snapshot(t.Context())
			return snap
		}
		gated := gate.New(gate.Config{API: api, Control: ctl, Records: records})

		for name, grant := range people {
			who := roles.Person{Name: name, Via: "token", Grants: []cluster.Grant{grant}, Records: records}
			sock, err := serveSocket(e, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				gated.ServeHTTP(w, r.WithContext(roles.WithPerson(r.Context(), who)))
			}))
			if err != nil {
				return err
			}

			e.Setenv(strings.ToUpper(name), "unix://"+sock)
		}

		e.Vars = append(e.Vars, "GORACE=atexit_sleep_ms=0", "HOME="+e.WorkDir)
		return nil
	}})
}
