package doctor

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/container"
)

// fakeEngine has the routes that a trial uses. The name of a runtime says what goes wrong with it.
type fakeEngine struct {
	info     string
	hasImage bool
	runtime  string // of the container, if there is one
	onStart  func()
	noCrun   bool // runc stands in
	buildErr string
}

func (e *fakeEngine) RoundTrip(r *http.Request) (*http.Response, error) {
	if e.runtime == "hangs" && strings.HasSuffix(r.URL.Path, "/start") {
		<-r.Context().Done()
	}
	if err := r.Context().Err(); err != nil {
		return nil, err
	}

	status, body := e.answer(r)
	w := httptest.NewRecorder()
	w.WriteHeader(status)
	w.WriteString(body)
	return w.Result(), nil
}

func (e *fakeEngine) answer(r *http.Request) (status int, body string) {
	switch route := r.Method + " " + r.URL.Path; {
	case route == "GET /info":
		body = e.info
	case route == "POST /build" && e.buildErr != "":
		body = `{"errorDetail": {"message": "` + e.buildErr + `"}}`
	case route == "POST /images/create", route == "POST /build":
		e.hasImage = true
	case route == "POST /containers/create" && e.runtime == "":
		var c container.CreateRequest
		if json.NewDecoder(r.Body).Decode(&c) != nil || strings.Contains(c.HostConfig.Runtime, "/") {
			return http.StatusBadRequest, ""
		}

		e.runtime = c.HostConfig.Runtime
	case route == "POST /containers/t/start" && e.runtime == "refuses":
		return http.StatusBadRequest, `{"message": "OCI runtime create failed"}`
	case route == "POST /containers/t/start":
		e.onStart()
	case route == "POST /containers/t/exec":
		body = `{"Id": "e"}`
	case route == "POST /exec/e/start":
	case route == "GET /exec/e/json" && e.runtime == "denies":
		body = `{"ExitCode": 126}`
	case route == "GET /exec/e/json":
		body = `{"ExitCode": 0}`
	case route == "GET /containers/t/json" && e.runtime == "kills":
		body = `{"State": {"ExitCode": 159}}`
	case route == "GET /containers/t/json" && e.noCrun:
		body = `{"HostConfig": {"Runtime": "runc"}}`
	case route == "GET /containers/t/json":
		body = `{"State": {"Running": true}, "HostConfig": {}}`
	case route == "DELETE /containers/t" && e.runtime == "sticks":
		return http.StatusInternalServerError, `{"message": "busy"}`
	case route == "DELETE /containers/t" && e.runtime != "":
		e.runtime = ""
	case route == "DELETE /images/t" && e.hasImage:
		e.hasImage = false
	default:
		return http.StatusNotFound, ""
	}

	return http.StatusOK, body
}

func TestTryContainer(t *testing.T) {
	for _, tt := range []struct {
		info  string
		level Level
		want  string
	}{
		{`{"DefaultRuntime": "crun", "Runtimes": {"runc": {"path": "/usr/bin/shoal-runc"}}}`,
			OK, "ran with shoal-runc and crun;"},
		{`{"DefaultRuntime": "/r", "Runtimes": {"crun": {}, "/r": {"path": "/r"}}}`, OK, "ran with runc;"},
		{`{"DefaultRuntime": "refuses"}`, Failure, "with refuses, none starts: OCI runtime create failed"},
		{`{"DefaultRuntime": "kills"}`, Failure, "exits at once, with code 159"},
		{`{"DefaultRuntime": "denies"}`, Failure, "exec fails: exit code 126"},
		{`{"DefaultRuntime": "hangs"}`, Failure, "does not answer in time"},
		{`{"Runtimes": {"refuses": {}}}`, Warning, "with refuses, none starts"},
		{`[`, Failure, "asking for the runtimes"},
	} {
		synctest.Test(t, func(t *testing.T) {
			// The caller leaves halfway, and an earlier trial was killed.
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()

			e := &fakeEngine{info: tt.info, hasImage: true, onStart: cancel}
			e.runtime = "runc"
			findings := healthyHost().TryContainer(ctx, ContainerTrial{Name: "t", Engine: e})
			wantFinding(t, findings, CheckContainer, tt.level, tt.want)
			if e.hasImage || e.runtime != "" || len(findings) != 1 {
				t.Errorf("%s leaves %+v, and finds %+v", tt.info, e, findings)
			}
		})
	}
}

func TestCrunGetsNoCreditForRunc(t *testing.T) {
	const info = `{"DefaultRuntime": "crun", "Runtimes": {"crun": {"status": {"lastError": "no eBPF"}}}}`
	e := &fakeEngine{info: info, noCrun: true, onStart: func() {}}
	findings := healthyHost().TryContainer(t.Context(), ContainerTrial{Name: "t", Engine: e})
	wantFinding(t, findings, CheckContainer, Warning, "fall back to runc, which is slower: no eBPF")
}

func TestFallbacksToRuncAreListed(t *testing.T) {
	facts := DefaultFacts()
	facts.RuncFallbacks = []string{"web: a tmpfs mount requires runc"}
	wantFinding(t, healthyHost().Examine(t.Context(), facts).Findings, "crun", OK, "to runc for web: a tmpfs mount")
}

func TestContainerThatStaysIsNamed(t *testing.T) {
	e := &fakeEngine{info: `{"DefaultRuntime": "sticks"}`, onStart: func() {}}
	findings := healthyHost().TryContainer(t.Context(), ContainerTrial{Name: "t", Engine: e})
	wantFinding(t, findings, CheckContainer, Failure, "cannot be removed: busy")
	wantFinding(t, findings[len(findings)-1:], CheckContainer, Warning, "busy; run: shoal rm --force t")
}

func TestTryBuild(t *testing.T) {
	e := &fakeEngine{}
	trial := ContainerTrial{Name: "t", Engine: e}
	wantFinding(t, TryBuild(t.Context(), trial), CheckBuilder, OK, "built an image")
	if e.hasImage {
		t.Error("the built image stays")
	}

	e.buildErr = "runc cannot mount /dev/full"
	wantFinding(t, TryBuild(t.Context(), trial), CheckBuilder, Warning, "a test build fails: runc cannot mount")
}
