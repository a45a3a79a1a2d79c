package httpapi_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/api/httpapi/apitest"
)

// TestCreateForms covers the alternative and legacy encodings of container settings.
func TestCreateForms(t *testing.T) {
	for name, test := range map[string]struct{ version, body, want string }{
		"lists":      {"1.56", `{"Image":"hello:1","Cmd":["a","b"],"Entrypoint":["c"]}`, "[a b] [c] bridge  "},
		"strings":    {"1.56", `{"Image":"hello:1","Cmd":"a b","Entrypoint":"c"}`, "[a b] [c] bridge  "},
		"none":       {"1.56", `{"Image":"hello:1","Cmd":null,"Entrypoint":[]}`, "[] [] bridge  "},
		"no network": {"1.56", `{"Image":"hello:1","NetworkDisabled":true,"NetworkingConfig":{"EndpointsConfig":{"front":{}}}}`, "[] [] none  "},
		"link address": {"1.43",
			`{"Image":"hello:1","MacAddress":"02:00:00:00:00:07","HostConfig":{"NetworkMode":"front"}}`,
			"[] [] front  02:00:00:00:00:07"},
		"link address, newer": {"1.52",
			`{"Image":"hello:1","MacAddress":"02:00:00:00:00:07","HostConfig":{"NetworkMode":"front"}}`,
			"[] [] front  02:00:00:00:00:07"},
		"link address, no mode": {"1.43",
			`{"Image":"hello:1","MacAddress":"02:00:00:00:00:07","NetworkingConfig":{"EndpointsConfig":{"front":{}}}}`,
			"[] [] bridge  02:00:00:00:00:07"},
		"IPC that can be joined": {"1.39", `{"Image":"hello:1","MacAddress":null}`, "[] [] bridge shareable "},
	} {
		t.Run(name, func(t *testing.T) {
			e := newSpy()
			h := engineHandler(e)
			request(t, h, "POST", "/networks/create", jsonType, `{"Name":"front"}`)
			w := request(t, h, "POST", "/v"+test.version+"/containers/create?name=box", jsonType, test.body)
			if w.Code != 201 {
				t.Fatal(w.Code, w.Body)
			}

			s := e.created
			mac := ""
			if n := s.Networks["front"]; n != nil {
				mac = n.MacAddress.String()
			}

			got := fmt.Sprintf("%v %v %s %s %s",
				s.Config.Cmd, s.Config.Entrypoint, s.HostConfig.NetworkMode, s.HostConfig.IpcMode, mac)
			if got != test.want {
				t.Errorf("%q, want %q", got, test.want)
			}
		})
	}

	e := newSpy()
	h := engineHandler(e)
	if w := request(t, h, "POST", "/v1.43/containers/create?name=box", jsonType,
		`{"Image":"hello:1","MacAddress":"02:00:00:00:00:07","NetworkingConfig":{"EndpointsConfig":{"bridge":{"MacAddress":"02:00:00:00:00:08"}}}}`); w.Code != 400 {
		t.Error("conflicting MAC addresses:", w.Code, w.Body)
	}

	request(t, h, "POST", "/containers/create?name=other", jsonType, `{"Image":"hello:1"}`)
	request(t, h, "POST", "/containers/other/start", "", "")
	var x container.ExecCreateResponse
	w := request(t, h, "POST", "/containers/other/exec", jsonType, `{"Cmd":"ls"}`)
	if json.Unmarshal(w.Body.Bytes(), &x) != nil || len(e.exec.Cmd) != 1 {
		t.Error("a command that is a string:", w.Body)
	}
}

func TestRarelyUsedFields(t *testing.T) {
	const capabilities = `{"Image":"hello:1","HostConfig":{"Capabilities":["CAP_KILL"]}}`
	for _, c := range []struct {
		method, path, body string
		status             int
		want               string
	}{
		{"POST", "/v1.40/containers/create", capabilities, 400, "CapAdd"},
		{"POST", "/v1.41/containers/create", capabilities, 201, "Id"},
		{"POST", "/exec/none/start", `{"ConsoleSize":[1,2]}`, 404, "none"},
		{"GET", "/images/json?identity=1", "", 400, "requires manifests=1"},
		{"GET", "/images/json?identity=1&manifests=1", "", 200, "hello:1"},
		{"GET", "/plugins?filters=nonsense", "", 400, "invalid filter"},
		{"GET", `/plugins?filters={"x":["y"]}`, "", 400, "invalid filter 'x'"},
		{"GET", `/plugins?filters={"enabled":["y"]}`, "", 400, "invalid filter 'enabled=y'"},
		{"GET", `/plugins?filters={"enabled":["true"]}`, "", 200, "[]"},
		{"GET", "/v1.43/system/df", "", 200, "VirtualSize"},
	} {
		w := request(t, engineHandler(apitest.NewEngine()), c.method, c.path, jsonType, c.body)
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s: %d %s; want %d and %q", c.path, w.Code, w.Body, c.status, c.want)
		}
	}
}
