package httpapi_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/fake"
)

// newHandlerWithContainers returns an API handler whose engine has n containers.
func newHandlerWithContainers(t testing.TB, n int) http.Handler {
	t.Helper()
	e := fake.New()
	t.Cleanup(e.Close)
	e.AnyImage = true
	if err := e.Pull(t.Context(), "busybox", engine.PullOptions{}, nil); err != nil {
		t.Fatal(err)
	}

	for i := range n {
		_, _, err := e.Create(t.Context(), engine.Spec{
			Name:       fmt.Sprintf("c%d", i),
			Config:     &container.Config{Image: "busybox", Cmd: []string{"sleep", "<1000>"}},
			HostConfig: &container.HostConfig{Annotations: map[string]string{"a": "b"}},
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	return httpapi.New(httpapi.Config{Containers: e})
}

// A list sent in chunks forms one JSON array, even when it is rewritten for an old client.
func TestLongList(t *testing.T) {
	const many = 200
	h := newHandlerWithContainers(t, many)
	for version, differ := range map[string]bool{"1.56": false, "1.45": true} {
		whole := request(t, h, "GET", "/v"+version+"/containers/json?all=1", "", "")
		var list []map[string]any
		if err := json.Unmarshal(whole.Body.Bytes(), &list); err != nil || len(list) != many {
			t.Fatalf("%s: %d containers, %v", version, len(list), err)
		}

		if whole.Header().Get("Content-Length") != "" || whole.Header().Get("Content-Type") != "application/json" {
			t.Errorf("%s: headers of a long list = %v", version, whole.Header())
		}

		for _, c := range list {
			name := c["Names"].([]any)[0].(string)
			one := request(t, h, "GET", "/v"+version+`/containers/json?all=1&filters={"name":["^`+name+`$"]}`, "", "")
			var alone []map[string]any
			if err := json.Unmarshal(one.Body.Bytes(), &alone); err != nil || len(alone) != 1 {
				t.Fatalf("%s: %s is shown as %s, %v", version, name, one.Body, err)
			}

			if one.Header().Get("Content-Length") != fmt.Sprint(one.Body.Len()) {
				t.Errorf("%s: a list of %d bytes has the length %s",
					version, one.Body.Len(), one.Header().Get("Content-Length"))
			}

			if d := cmp.Diff(alone[0], c); d != "" {
				t.Errorf("%s: encoding differs (-alone +in list): %s", version, d)
			}

			if _, known := c["Health"]; known == differ {
				t.Errorf("%s: field Health: %v", version, known)
			}
		}
	}

	if none := request(t, h, "GET", "/containers/json", "", ""); none.Body.String() != "[]\n" {
		t.Errorf("the empty list is encoded as %q", none.Body)
	}
}

// The summary cache must not hide changes between two lists.
func TestListAfterAChange(t *testing.T) {
	h := newHandlerWithContainers(t, 3)
	names := func(version string) map[string]string { // by ID
		t.Helper()
		var list []container.Summary
		err := json.Unmarshal(request(t, h, "GET", "/v"+version+"/containers/json?all=1", "", "").Body.Bytes(), &list)
		if err != nil {
			t.Fatal(err)
		}

		out := map[string]string{}
		for _, c := range list {
			out[c.ID] = c.Names[0] + " " + string(c.State)
		}

		return out
	}
	want := names("1.56")
	for id, name := range want {
		switch name {
		case "/c1 created":
			want[id] = "/other running"
		case "/c2 created":
			want[id] = "/renamed created" // its status is unchanged
		}
	}

	request(t, h, "POST", "/containers/c1/rename?name=other", "", "")
	request(t, h, "POST", "/containers/c2/rename?name=renamed", "", "")
	request(t, h, "POST", "/containers/other/start", "", "")
	for _, version := range []string{"1.56", "1.24", "1.56"} {
		if diff := cmp.Diff(want, names(version)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", version, diff)
		}
	}
}
