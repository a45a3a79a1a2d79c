package httpapi_test

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/registryauth"
)

func TestRegistryLoginRoutes(t *testing.T) {
	s := apitest.NewSwarm(apitest.Manager)
	_, err := s.Store.Update(t.Context(), func(tx *store.Tx) error {
		sw := cluster.ShallowCopy(tx.Swarm())
		sw.Level = cluster.Level
		tx.Write(store.PutState(sw))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	const path, lookup = shoalapi.PathRegistryLogins, "/distribution/secret/web:1/json"
	api := httpapi.New(httpapi.Config{Images: apitest.NewEngine(), Logins: s.Control})
	for _, tc := range []struct {
		method, path, body string
		status             int
		want               string
	}{
		{"GET", path, "", 200, "[]"},
		{"GET", lookup, "", 401, "wants credentials"},
		{"POST", path, `{"Prefix":"docker.io/secret","Username":"bot","Password":"wrong"}`, 400, "refuses the credentials"},
		{"POST", path, `{"Prefix":"secret","Username":"bot","Password":"canary"}`, 400, "invalid prefix"},
		{"POST", path, `{"Prefix":7,"Password":"canary"}`, 400, ""},
		{"POST", path, `{"Prefix":"index.docker.io/secret","Username":"bot","Password":"canary"}`, 200, "{}"},
		{"GET", path, "", 200, `"Prefix":"docker.io/secret","Username":"bot"`},
		{"GET", lookup, "", 200, "sha256:"},
		{"POST", "/images/create?fromImage=secret/web&tag=1", "", 200, "Pulling from"},
		{"DELETE", path + "?prefix=docker.io/secret&stack=shop", "", 404, "see 'shoal registry ls'"},
		{"DELETE", path, "", 400, "invalid prefix"},
		{"DELETE", path + "?prefix=docker.io/secret", "", 200, `"Username":"bot"`},
		{"GET", lookup, "", 401, "wants credentials"},
	} {
		r, w := httptest.NewRequest(tc.method, tc.path, strings.NewReader(tc.body)), httptest.NewRecorder()
		r.Header.Set("Content-Type", "application/json")
		api.ServeHTTP(w, r)

		got := w.Body.String()
		if w.Code != tc.status || !strings.Contains(got, tc.want) || strings.Contains(got, "canary") {
			t.Errorf("%s %s %s: got %d %s, want %d %s", tc.method, tc.path, tc.body, w.Code, got, tc.status, tc.want)
		}
	}
}

// A deploy takes a 404 for a deleted digest, so refused credentials must not have that status, as they do in a pull.
func TestALookupTellsRefusedCredentialsFromAMissingImage(t *testing.T) {
	missing := errdefs.ErrNotFound.WithMessage("no such image")
	for want, answer := range map[int]error{404: missing, 401: &registryauth.Refusal{Err: missing}} {
		images := apitest.NewEngine()
		images.Authorize = func(reference.Named, *registry.AuthConfig) error { return answer }

		w := httptest.NewRecorder()
		httpapi.New(httpapi.Config{Images: images}).ServeHTTP(w,
			httptest.NewRequest("GET", "/distribution/a:1/json", nil))
		if w.Code != want {
			t.Errorf("%T: got the status %d, want %d", answer, w.Code, want)
		}
	}
}
