package gate_test

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func (f *fixture) mustHavePassed(want ...string) {
	f.t.Helper()
	if got := fmt.Sprint(f.passed); got != fmt.Sprint(want) {
		f.t.Errorf("got the requests %s, want %s", got, want)
	}
}

func TestContainerNames(t *testing.T) {
	f := newFixture(t)
	for _, ref := range []string{"shop_web.1", "shop_web.1.web", "web-container", "web-containe"} {
		got, _ := f.mustPass(viewer, "GET /v1.50/containers/"+ref+"/logs", shoalapi.HeaderDryRun, "x")
		node := got.Header.Get(shoalapi.HeaderNode)
		if got.URL.Path != "/v1.50/containers/web-container/logs" || node != "workerid" || len(got.Header) != 1 {
			t.Errorf("%s: got %v with %v, want the task's container and node", ref, got, got.Header)
		}
	}

	f.mustPass(viewer, "GET /containers/shop_web.1/logs", shoalapi.HeaderNode, "workerid")
	for _, ref := range []string{"blog_web.1", "blog-container", "absent", "plain-container"} {
		f.mustRefuse(operator, "GET /containers/"+ref+"/logs", 404, "No such container: "+ref)
	}
	f.mustRefuse(person("all", "operator"), "POST /containers/plain-container/exec {}", 404, "No such container")
}

func TestContainerKeepsValuesFromViewers(t *testing.T) {
	f := newFixture(t)
	f.answers["/web-container/json"] = `{"Id": "web-container", "Args": ["host"], "LogPath": "host",
		"Config": {"Tty": true, "Env": ["host"]},
		"State": {"Running": true, "Error": "value", "Health": {"Log": [{"Output": "value"}]}}}`

	_, body := f.mustPass(viewer, "GET /containers/shop_web.1/json")
	if strings.Contains(body, "host") || strings.Contains(body, "value") || strings.Count(body, "true") != 2 {
		t.Errorf("a viewer got %s, want only Running and Tty", body)
	}

	_, body = f.mustPass(operator, "GET /containers/shop_web.1/json")
	if strings.Contains(body, "host") || strings.Count(body, "value") != 2 {
		t.Errorf("an operator got %s, want the error and the health check's output", body)
	}

	if got, _ := f.mustPass(viewer, "GET /containers/shop_web.1/logs?details=1&tail=5"); got.URL.RawQuery != "tail=5" {
		t.Errorf("a viewer's logs have the query %q, want no details", got.URL.RawQuery)
	}
}

func TestEntryIsRefused(t *testing.T) {
	f := newFixture(t)
	for _, request := range []string{
		"POST /containers/%s/exec {}", "POST /shoal/v1/containers/%s/tunnel?port=80",
		"POST /containers/%s/kill", "PUT /containers/%s/archive?path=/",
	} {
		f.mustRefuse(operator, fmt.Sprintf(request, "shop_proxy.1"), 403, "needs an admin: the bind mount")
		f.mustRefuse(person("eve", "operator:blog", "viewer"), fmt.Sprintf(request, "shop_web.1"), 403, "operator:shop")
		f.mustRefuse(operator, fmt.Sprintf(request, "shop_web.1"), 501, "a dry run", shoalapi.HeaderDryRun, "x")
	}

	f.mustRefuse(operator, `POST /containers/shop_web.1/exec {"privileged": true}`, 403, "a privileged command")
	f.mustRefuse(operator, "GET /containers/shop_proxy.1/archive?path=/", 403, "needs an admin: the bind mount")
	f.mustRefuse(operator, "GET /containers/shop_web.1/top?ps_args=aux", 403, "requires the admin role")
	for _, action := range []string{"attach", "resize", "wait", "start"} {
		f.mustRefuse(operator, "POST /containers/shop_web.1/"+action, 403, "requires the admin role")
	}
}

func TestEntryIsAudited(t *testing.T) {
	for request, announcement := range map[string]string{
		"POST /containers/web-container/exec {}":                "POST /shoal/v1/tasks/web/shell",
		"POST /containers/web-container/kill":                   "POST /shoal/v1/tasks/web/shell",
		"GET /containers/web-container/archive?path=/":          "POST /shoal/v1/tasks/web/shell",
		"POST /containers/run-container/attach?stdin=1":         "POST /shoal/v1/tasks/run/shell",
		"POST /shoal/v1/containers/web-container/tunnel?port=1": "POST /shoal/v1/tasks/web/forward",
	} {
		f := newFixture(t)
		got, _ := f.mustPass(operator, request)
		f.mustHavePassed(announcement, got.String())
		if node := f.passed[0].Header.Get(shoalapi.HeaderNode); node != "" {
			t.Errorf("%s is announced to node %s, want the leader", request, node)
		}

		f.answers["/shell"], f.answers["/forward"] = "", ""
		if status, body := f.call(operator, request); status != 503 || !strings.Contains(body, "no leader") {
			t.Errorf("%s without an audit entry: got %d %s, want the leader's failure", request, status, body)
		}
		f.mustHavePassed(announcement)
	}
}

func TestAnOperatorsCopyReplacesNoFolder(t *testing.T) {
	got, _ := newFixture(t).mustPass(operator, "PUT /containers/web-container/archive?path=/&noOverwriteDirNonDir=0")
	if got.URL.Query().Get("noOverwriteDirNonDir") != "true" {
		t.Errorf("got %s, want noOverwriteDirNonDir=true", got.URL)
	}
}

func TestExecIsItsCreatorsAlone(t *testing.T) {
	f := newFixture(t)
	id := f.mustCreate(operator, `POST /containers/shop_web.1/exec {"Cmd": "sh", "Capabilities": ["ALL"]}`)
	if body := f.passed[1].body; !strings.Contains(body, `"Cmd":"sh"`) || strings.Contains(body, "ALL") {
		t.Errorf("got the body %s, want only the known fields", body)
	}

	got, body := f.mustPass(operator, "GET /exec/"+id+"/json")
	if got.URL.Path != "/exec/made/json" || !strings.Contains(body, id) {
		t.Errorf("got %v and %s, want the node's ID in the request and the handle in the response", got, body)
	}

	debug := f.mustCreate(operator, `POST /containers/create {"Image": "tools"}`, shoalapi.HeaderDebug, "web-container")
	for _, other := range []string{
		"made", "made.workerid", "made.web", "made.web.", id + "0", "x" + id,
		strings.Replace(id, "web", "run", 1), debug,
	} {
		f.mustRefuse(operator, "POST /exec/"+other+"/start {}", 404, "No such exec instance")
	}

	f.mustRefuse(person("colleague", "operator:shop"), "POST /exec/"+id+"/start {}", 404, "No such exec instance")
	f.mustRefuse(person(operator.Name, "operator:blog", "viewer"), "POST /exec/"+id+"/start {}", 403, "operator:shop")
	f.mustRefuse(operator, "POST /containers/"+id+"/start", 403, "requires the admin role")
}

func TestDebugContainerHasOnlyImageAndCommand(t *testing.T) {
	f := newFixture(t)
	f.answers["/web-container/json"] = `{"State": {"Pid": 7}}`
	f.answers["/top"] = `{"Processes": [["6", "0", "0"], ["7", "999", "998"]]}`
	f.mustPass(operator, `POST /containers/create?name=blog_web.1&platform=x {"Image": "busybox", "Cmd": ["ps"],
		"Env": ["A=b"], "Labels": {"a": "b"}, "HostConfig": {"Privileged": true, "Binds": ["/:/host"],
		"PidMode": "host", "CapAdd": ["SYS_PTRACE"]}}`, shoalapi.HeaderDebug, "web-container")

	create := f.passed[slices.IndexFunc(f.passed, func(p passed) bool { return p.URL.Path == "/containers/create" })]
	var got container.CreateRequest
	if err := json.Unmarshal([]byte(create.body), &got); err != nil {
		t.Fatal(err)
	}

	want := &container.HostConfig{
		PidMode:     "container:web-container",
		NetworkMode: "container:web-container",
		LogConfig:   container.LogConfig{Type: "none"},
		AutoRemove:  true,
	}
	if !reflect.DeepEqual(got.HostConfig, want) || got.Env != nil || got.Labels["a"] != "" || got.User != "999:998" {
		t.Errorf("got %s, want a container beside the task, as its user", create.body)
	}
	if query := create.URL.Query(); len(query) != 1 || !strings.HasPrefix(query.Get("name"), "shoal-debug-web-") {
		t.Errorf("got the query %v, want only the manager's name for it", query)
	}
	if last := f.passed[len(f.passed)-1].URL.String(); last != "/shoal/v1/tasks/web/debug?image=busybox" {
		t.Errorf("the last request is %s, want the audit entry", last)
	}
}

func TestDebugIsRefused(t *testing.T) {
	f := newFixture(t)
	f.putImages()
	beside := func(ref string) []string { return []string{shoalapi.HeaderDebug, ref} }
	web := beside("web-container")

	f.mustRefuse(operator, `POST /containers/create {"Image": "tools"}`, 403, "may not create a plain container")
	f.mustRefuse(operator, `POST /containers/create {"Image": "sh"}`, 403, "the bind mount", beside("shop_proxy.1")...)
	f.mustRefuse(operator, "POST /images/create?fromImage=a&tag=1", 403, "requires the admin role")
	for _, query := range []string{"fromSrc=-&repo=a&tag=1", "fromImage=a"} {
		f.mustRefuse(operator, "POST /images/create?"+query, 400, "fromImage and tag", web...)
	}

	for _, image := range []string{"swarm.alt/blog/web:1", "swarm.alt/shop/web@" + blogImage, blogImage} {
		f.mustRefuse(operator, `POST /containers/create {"Image": "`+image+`"}`, 403, "is not the stack's", web...)
	}
	f.mustRefuse(operator, "POST /images/create?fromImage=swarm.alt/shop/web&tag="+blogImage, 403, "stack's", web...)

	f.answers["/debug"] = ""
	if status, body := f.call(operator, `POST /containers/create {"Image": "tools"}`, web...); status != 503 {
		t.Errorf("without an audit entry: got %d %s, want no handle", status, body)
	}
}

func TestDebugContainersAreBounded(t *testing.T) {
	f := newFixture(t)
	list := []container.Summary{
		{ID: "left", Names: []string{"/shoal-debug-gone-x"}, State: container.StateCreated},
		{ID: "new", Names: []string{"/shoal-debug-web-x"}, State: container.StateCreated, Created: time.Now().Unix()},
		{ID: "other", Names: []string{"/my-shoal-debug-x"}, State: container.StateCreated},
	}
	for range 7 {
		list = append(list, container.Summary{Names: []string{"/shoal-debug-web-y"}, State: container.StateRunning})
	}

	answer, _ := json.Marshal(list)
	f.answers["/containers/json"] = string(answer)
	status, body := f.call(operator, `POST /containers/create {"Image": "tools"}`, shoalapi.HeaderDebug, "web-container")
	if status != 409 || !strings.Contains(body, "has 8 debug containers") {
		t.Errorf("got %d %s, want a refusal", status, body)
	}
	f.mustHavePassed("GET /containers/json", "DELETE /containers/left")
}

func TestDebugKeepsTheTokenFromTheNode(t *testing.T) {
	f := newFixture(t)
	f.putImages()
	console := &cluster.Console{ID: cluster.SingletonID, Enabled: true, ServesAPI: true}
	console.Spec.Host, console.Spec.Port = "ops.example.org", 8443
	f.swarm.Put(console)

	headers := []string{shoalapi.HeaderDebug, "web-container", "X-Registry-Auth", "token"}
	got, _ := f.mustPass(operator, "POST /images/create?fromImage=ops.example.org:8443/shop/web&tag=1", headers...)
	if got.URL.Query().Get("fromImage") != "swarm.alt/shop/web" || got.Header.Get("X-Registry-Auth") != "" {
		t.Errorf("got %s with %v, want the swarm's name and no login", got.URL, got.Header)
	}

	other := `POST /containers/create {"Image": "ops.example.org:8443/blog/web:1"}`
	f.mustRefuse(operator, other, 403, "is not the stack's", headers...)
}
