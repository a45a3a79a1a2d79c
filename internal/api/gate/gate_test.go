package gate_test

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/gate"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/roles"
)

var (
	admin    = person("root", "admin")
	operator = person("ci", "operator:shop")
	viewer   = person("vera", "viewer:shop")
	stranger = person("bob", "operator:blog")
)

func person(name string, grants ...cluster.Grant) *roles.Person {
	return &roles.Person{Name: name, Via: "token", Grants: grants}
}

// passed is a request that has reached the API behind the gate.
type passed struct {
	*http.Request
	body string
}

func (p passed) String() string { return p.Method + " " + p.URL.Path }

// fixture is a gate before an API that agrees to everything. The swarm has these tasks, all on the node "workerid".
// The container of task X is X-container.
//
//	shop_web.1    "web"
//	shop_web.run  "run", a one-off command
//	shop_proxy.1  "proxy", with a bind mount
//	blog_web.1    "blog"
//	              "plain", the attachment of a plain container
type fixture struct {
	t      *testing.T
	swarm  *apitest.Swarm
	gate   http.Handler
	passed []passed
	// answers replaces the API's answer for the paths that end with a key. "" stands for status 503.
	answers map[string]string
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{t: t, swarm: apitest.NewSwarm(apitest.Manager), answers: map[string]string{"/containers/json": "[]"}}
	f.gate = gate.New(gate.Config{
		API:     http.HandlerFunc(f.agree),
		Control: f.swarm.Control,
		Records: f.swarm.Store.Snapshot,
	})

	run, proxy, plain := newTask("run", "shop_web"), newTask("proxy", "shop_proxy"), newTask("plain", "")
	run.Side, run.Slot = &cluster.Side{Kind: cluster.SideRun}, 0
	proxy.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/", Target: "/host"}}
	f.swarm.Put(
		&cluster.Authority{ID: cluster.SingletonID, PrivateKey: []byte("key")},
		newService("shop_web"), newService("shop_proxy"), newService("blog_web"),
		newTask("web", "shop_web"), newTask("blog", "blog_web"), run, proxy, plain,
	)
	return f
}

func newService(name string) *cluster.Service {
	stack, _, _ := strings.Cut(name, "_")
	s := &cluster.Service{}
	s.ID, s.Spec.Name, s.Spec.Labels = name, name, map[string]string{cluster.LabelStack: stack}
	s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "hello:1"}
	return s
}

func newTask(id, service string) *cluster.Task {
	s := newService(service)
	t := &cluster.Task{ServiceName: service}
	t.ID, t.ServiceID, t.Slot, t.NodeID = id, service, 1, "workerid"
	t.Labels, t.Spec = s.Spec.Labels, s.Spec.TaskTemplate
	t.DesiredState, t.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
	t.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: id + "-container"}
	return t
}

func (f *fixture) agree(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	f.passed = append(f.passed, passed{r, string(body)})

	answer := `{"Id": "made", "Scope": "swarm"}`
	for suffix, other := range f.answers {
		if strings.HasSuffix(r.URL.Path, suffix) {
			answer = other
		}
	}
	if answer == "" {
		w.WriteHeader(http.StatusServiceUnavailable)
		answer = `{"message": "no leader"}`
	}
	_, _ = io.WriteString(w, answer)
}

// call sends "METHOD PATH [BODY]" as who, who may be nil. headers alternates names and values. Afterwards f.passed has
// what reached the API.
func (f *fixture) call(who *roles.Person, request string, headers ...string) (status int, body string) {
	ctx := context.Background()
	if who != nil {
		ctx = roles.WithPerson(ctx, *who)
	}

	method, rest, _ := strings.Cut(request, " ")
	path, in, _ := strings.Cut(rest, " ")
	r := httptest.NewRequestWithContext(ctx, method, "http://shoald"+path, strings.NewReader(in))
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}

	w := httptest.NewRecorder()
	f.passed = nil
	f.gate.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

// mustPass returns the last request that reached the API, and the response.
func (f *fixture) mustPass(who *roles.Person, request string, headers ...string) (passed, string) {
	f.t.Helper()
	status, body := f.call(who, request, headers...)
	if status >= http.StatusMultipleChoices || len(f.passed) == 0 {
		f.t.Fatalf("%s as %v: got %d %s, want it to pass", request, who, status, body)
	}
	return f.passed[len(f.passed)-1], body
}

// mustCreate returns the ID of what the request creates.
func (f *fixture) mustCreate(who *roles.Person, request string, headers ...string) string {
	f.t.Helper()
	var created struct{ ID string }
	if _, body := f.mustPass(who, request, headers...); json.Unmarshal([]byte(body), &created) != nil {
		f.t.Fatalf("%s: got %s, want an ID", request, body)
	}
	return created.ID
}

// mustRefuse checks the status and a part of the message, and that nothing reached the API.
func (f *fixture) mustRefuse(who *roles.Person, request string, status int, message string, headers ...string) {
	f.t.Helper()
	got, body := f.call(who, request, headers...)
	isHead := strings.HasPrefix(request, "HEAD ")
	if got != status || !isHead && !strings.Contains(body, message) || len(f.passed) > 0 {
		f.t.Errorf("%s as %v: got %d %s after %v, want %d with %q", request, who, got, body, f.passed, status, message)
	}
}

func TestHeaders(t *testing.T) {
	f := newFixture(t)
	headers := []string{
		"Authorization", "Bearer secret", "Cookie", "secret", "Shoal-Person", "grant=admin", "Shoal-Request", "1 2 3",
		"Upgrade", "tcp", "X-Registry-Config", "e30=", "Shoal-Debug", "web", "Content-Type", "application/json",
	}

	got, _ := f.mustPass(operator, "GET /services/shop_web/logs", headers...)
	if who, _ := roles.PersonFrom(got.Context()); len(got.Header) != 1 || who.Scope() != operator.Scope() {
		t.Errorf("got %v as %v, want only the Content-Type, as the operator", got.Header, who)
	}

	got, _ = f.mustPass(admin, "GET /info", append(headers, "Shoal-Node", "node2")...)
	if h := got.Header; h.Get("Authorization")+h.Get("Cookie") != "" || h.Get("Shoal-Node") != "node2" {
		t.Errorf("an admin's request has %v, want the node and no credentials", h)
	}
}

func TestClosedParameter(t *testing.T) {
	for _, query := range []string{"check=1", "a=b&%63heck=1", "check=&check=1"} {
		newFixture(t).mustRefuse(operator, "GET /shoal/v1/edge?"+query, 403, "requires the admin role")
	}
}

func TestInspectGoesOnToServices(t *testing.T) {
	for _, path := range []string{"/images/shop_web/json", "/volumes/shop_web", "/plugins/shop_web/json"} {
		newFixture(t).mustRefuse(viewer, "GET "+path, 403, "is not supported for vera")
	}
}

func TestNetworks(t *testing.T) {
	f := newFixture(t)
	for _, body := range []string{
		`{}`, `{"Driver": "bridge"}`, `{"Driver": "macvlan", "Scope": "swarm"}`,
		`{"Driver": "overlay", "driver": "host"}`,
	} {
		f.mustRefuse(operator, "POST /networks/create "+body, 403, "another driver than overlay")
	}
	f.mustRefuse(operator, `POST /networks/create {"Name": "`+strings.Repeat("x", 1<<20), 400, "at most")

	got, _ := f.mustPass(operator, `POST /networks/create {"Driver": "overlay"} {"Driver": "bridge"}`)
	if strings.Contains(got.body, "bridge") {
		t.Errorf("got the body %s, want only what was checked", got.body)
	}

	if got, _ := f.mustPass(operator, "DELETE /v1.50/networks/shop_default"); got.URL.Path != "/v1.50/networks/made" {
		t.Errorf("got %v, want the removal by ID", got)
	}

	f.answers["/networks/lan"] = `{"Id": "lan", "Scope": "local"}`
	if status, body := f.call(operator, "DELETE /networks/lan"); status != 403 || len(f.passed) != 1 {
		t.Errorf("a host's network: got %d %s after %v, want 403 after its lookup", status, body, f.passed)
	}
}

var (
	shopImage = "sha256:" + strings.Repeat("5", 64)
	blogImage = "sha256:" + strings.Repeat("b", 64)
)

func (f *fixture) putImages() {
	for id, name := range map[string]string{shopImage: "swarm.alt/shop/web:1", blogImage: "swarm.alt/blog/web:1"} {
		claim := &cluster.Claim{ID: cluster.ClaimName(cluster.KindImage, name), Owner: id}
		f.swarm.Put(&cluster.Image{ID: id, Names: []string{name}}, claim)
	}
}
