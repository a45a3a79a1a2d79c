package main

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/authconfig"
	"github.com/rogpeppe/go-internal/testscript"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

// deploySwarm is a toy swarm whose API can fail as it does during an election.
type deploySwarm struct {
	control *control.Control
	api     http.Handler
	// failures is the number of requests for a stack's progress that are yet to fail.
	failures atomic.Int32
	// requests counts all of them.
	requests atomic.Int32
	// downloaded counts the bytes of the responses' bodies.
	downloaded atomic.Int64
	// submittedAt is that count at the last submission.
	submittedAt atomic.Int32
	// level, if set, replaces the answer of the route that says whether an upgrade is finished. "" is a missing route.
	level atomic.Pointer[string]
	// meeting, if set, makes the next requests for a stack's state and for its variables wait for each other.
	meeting atomic.Pointer[chan struct{}]
}

func (s *deploySwarm) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if strings.HasSuffix(r.URL.Path, "/progress") && s.failures.Add(-1) >= 0 {
		httpapi.RespondError(w, r, errdefs.ErrUnavailable.WithMessage("The swarm does not have a leader."))
		return
	}

	if level := s.level.Load(); level != nil && strings.HasSuffix(r.URL.Path, shoalapi.PathLevel) {
		if *level == "" {
			httpapi.RespondError(w, r, errdefs.ErrNotFound.WithMessage("page not found"))
		} else {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprint(w, *level)
		}
		return
	}

	if !s.meet(r) {
		http.Error(w, "the stack's variables took a round trip of their own", http.StatusBadRequest)
		return
	}

	if n := s.requests.Add(1); strings.HasSuffix(r.URL.Path, "/revisions") {
		s.submittedAt.Store(n)
	}
	s.api.ServeHTTP(countingWriter{w, &s.downloaded}, r)
}

type countingWriter struct {
	http.ResponseWriter
	count *atomic.Int64
}

func (w countingWriter) Write(p []byte) (int, error) {
	w.count.Add(int64(len(p)))
	return w.ResponseWriter.Write(p)
}

func (w countingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// meet reports false if a request has waited in vain for the other request of s.meeting.
func (s *deploySwarm) meet(r *http.Request) bool {
	meeting := s.meeting.Load()
	takesPart := r.URL.Query().Has("brief") || strings.HasSuffix(r.URL.Path, "/variables")
	if meeting == nil || !takesPart {
		return true
	}

	select {
	case *meeting <- struct{}{}:
	case <-*meeting:
	case <-time.After(20 * time.Second):
		return false
	}

	s.meeting.Store(nil)
	return true
}

// TestDeploy runs the scripts in testdata/deploy. They have these commands:
//
//	unwritten ARG...      runs shoal, and fails if the swarm's records are written meanwhile
//	login SERVICE USER    checks whose login is stored for a service
//	elect                 makes the next requests of a wait fail
//	level JSON            makes the daemon answer so about its upgrade; with '', it lacks that route
//	together              fails the next deploy unless it asks for the state and the variables in one round trip
//	requests N            prints how many requests two deploys of N services take, with a secret for each
//	wide N                writes a compose.yaml with N services
//	downloads KB ARG...   runs shoal, and fails if it downloads more than KB kilobytes
//	waited N              fails if more than N requests have followed the last submission
func TestDeploy(t *testing.T) {
	if testing.Short() {
		t.Skip("its scripts take minutes, and almost any change makes them run again")
	}

	swarmOf := func(ts *testscript.TestScript) *deploySwarm { return ts.Value("swarm").(*deploySwarm) }
	snapshot := func(ts *testscript.TestScript) *store.Snapshot {
		snap, err := swarmOf(ts).control.Snapshot(t.Context())
		ts.Check(err)
		return snap
	}

	cmds := map[string]func(*testscript.TestScript, bool, []string){
		"until": cmdUntil,
		"elect": func(ts *testscript.TestScript, _ bool, _ []string) { swarmOf(ts).failures.Store(3) },
		"level": func(ts *testscript.TestScript, _ bool, args []string) { swarmOf(ts).level.Store(&args[0]) },
		"together": func(ts *testscript.TestScript, _ bool, _ []string) {
			swarmOf(ts).meeting.Store(new(make(chan struct{})))
		},
		"requests": func(ts *testscript.TestScript, _ bool, args []string) {
			n, err := strconv.Atoi(args[0])
			ts.Check(err)

			swarmOf(ts).requests.Store(0)
			for version := range 2 {
				ts.Check(os.WriteFile(ts.MkAbs("many.yaml"), newWideStack(n, version), 0o600))
				ts.Check(ts.Exec("shoal", "deploy", "--detach", "-q", "-f", "many.yaml", "-p", "many"+args[0]))
			}
			fmt.Fprintln(ts.Stdout(), swarmOf(ts).requests.Load())
		},
		"wide": func(ts *testscript.TestScript, _ bool, args []string) {
			n, err := strconv.Atoi(args[0])
			ts.Check(err)

			file := "name: many\nnetworks:\n  default: {ipam: {config: [{subnet: 10.200.0.0/22}]}}\nservices:\n"
			for i := range n {
				file += fmt.Sprintf("  s%d: {image: 'app:1', environment: [WORD=$WORD]}\n", i)
			}
			ts.Check(os.WriteFile(ts.MkAbs("compose.yaml"), []byte(file), 0o600))
		},
		"downloads": func(ts *testscript.TestScript, _ bool, args []string) {
			limit, err := strconv.ParseInt(args[0], 10, 64)
			ts.Check(err)

			swarmOf(ts).downloaded.Store(0)
			ts.Check(ts.Exec("shoal", args[1:]...))
			if got := swarmOf(ts).downloaded.Load(); got > 1000*limit {
				ts.Fatalf("got %d bytes, want at most %d kB", got, limit)
			}
		},
		"waited": func(ts *testscript.TestScript, _ bool, args []string) {
			limit, err := strconv.Atoi(args[0])
			ts.Check(err)

			if got := int(swarmOf(ts).requests.Load() - swarmOf(ts).submittedAt.Load()); got > limit {
				ts.Fatalf("got %d requests during the wait, want at most %d", got, limit)
			}
		},
		"unwritten": func(ts *testscript.TestScript, fails bool, args []string) {
			before := listSpecVersions(snapshot(ts))
			if err := ts.Exec("shoal", args...); (err != nil) != fails {
				ts.Fatalf("got the error %v, want one: %t", err, fails)
			}
			if after := listSpecVersions(snapshot(ts)); !maps.Equal(after, before) {
				ts.Fatalf("got the versions %v, want %v", after, before)
			}
		},
		"login": func(ts *testscript.TestScript, _ bool, args []string) {
			if got := findStoredUser(snapshot(ts), args[0]); got != args[1] {
				ts.Fatalf("service %s has the login of %s, want %s", args[0], got, args[1])
			}
		},
	}

	testscript.Run(t, testscript.Params{Dir: "testdata/deploy", Cmds: cmds, Setup: func(e *testscript.Env) error {
		ctl, stop, err := startToySwarm()
		if err != nil {
			return err
		}

		e.Defer(stop)
		s := &deploySwarm{control: ctl}
		s.api, _ = newToyAPI(ctl)
		e.Values["swarm"] = s

		sock, err := serveSocket(e, s)
		e.Vars = append(e.Vars, "GORACE=atexit_sleep_ms=0", "HOME="+e.WorkDir, "DOCKER_HOST=unix://"+sock)
		return err
	}})
}

// findStoredUser returns the user of the login for a service's image, or "nobody".
func findStoredUser(snap *store.Snapshot, service string) string {
	s, ok := snap.ServiceByName(service)
	if !ok {
		return "nobody"
	}

	stored, ok := store.Get[*cluster.Credentials](snap, s.ID)
	if !ok {
		return "nobody"
	}

	login, _ := authconfig.Decode(stored.Auth[cluster.Repository(s.Spec.TaskTemplate.ContainerSpec.Image)])
	return cmp.Or(login.Username, "nobody")
}

func newWideStack(n, version int) []byte {
	services, secrets := "services:\n", "secrets:\n"
	for i := range n {
		services += fmt.Sprintf("  s%d: {image: 'app%[1]d:%d', secrets: [k%[1]d], pre_start: [{command: x}]}\n", i, version)
		secrets += fmt.Sprintf("  k%d: {environment: HOME}\n", i)
	}
	return []byte(services + secrets)
}

// listSpecVersions returns the versions of all that a command writes. Planners and nodes write the rest at any time.
func listSpecVersions(snap *store.Snapshot) map[string]uint64 {
	versions := map[string]uint64{}
	addSpecVersions[*cluster.Service](versions, snap)
	addSpecVersions[*cluster.Credentials](versions, snap)
	addSpecVersions[*cluster.Network](versions, snap)
	addSpecVersions[*cluster.Secret](versions, snap)
	addSpecVersions[*cluster.Config](versions, snap)
	addSpecVersions[*cluster.Variables](versions, snap)
	return versions
}

func addSpecVersions[T cluster.Object](versions map[string]uint64, snap *store.Snapshot) {
	for o := range store.List[T](snap) {
		versions[fmt.Sprint(o.Kind(), " ", o.Key())] = o.GetMeta().Version.Index
	}
}
