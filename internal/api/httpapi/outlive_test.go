package httpapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"testing"
	"testing/synctest"
)

// stepRoute returns an API with only rt, whose handler calls begun and then returns the state of its context.
func stepRoute(rt route, stopping <-chan struct{}, begun func(), result *error) (*api, string) {
	rt.handle = func(c *call) error {
		begun()
		synctest.Wait()
		*result = c.Context().Err()
		return nil
	}

	a := New(Config{Stopping: stopping}).(*api)
	a.router = newRouter([]route{rt})
	return a, regexp.MustCompile(`{.*}`).ReplaceAllString(rt.pattern, "x")
}

// Every route that changes this node, also one that is yet to be written, ends without its client or is listed here.
func TestOperationsEndWithoutTheirClient(t *testing.T) {
	endWithClient := []string{
		"POST /containers/{name*}/wait", "POST /auth", "POST /images/{name*}/push",
		"POST /images/create", "POST /images/load", "POST /build", "PUT /containers/{name*}/archive",
		"POST /shoal/v1/build", "POST /shoal/v1/files", "POST /shoal/v1/doctor",
		"POST /shoal/v1/stacks/{id}/folder/upload", "POST /shoal/v1/stacks/{id}/folder/write",
		"POST /shoal/v1/swarm/restore/plan", "POST /shoal/v1/swarm/restore/begin",
	}

	for _, rt := range new(api).routes() {
		same := func(other route) bool { return other.key() == rt.key() }
		if rt.needs.ReadOnly || rt.needs.Leader || slices.ContainsFunc(unsupportedRoutes(), same) {
			continue
		}

		synctest.Test(t, func(t *testing.T) {
			var got error
			ctx, disconnect := context.WithCancel(t.Context())
			a, path := stepRoute(rt, nil, disconnect, &got)
			a.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, rt.method, path, http.NoBody))
			if want := slices.Contains(endWithClient, rt.key()); (got != nil) != want {
				t.Errorf("%s after its client has left: %v, want canceled: %t", rt.key(), got, want)
			}
		})
	}
}

func TestOperationsEndWithTheDaemon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got error
		stopping := make(chan struct{})
		a, path := stepRoute(post("/stop", nil).onThisNode().noTimeout(), stopping, func() { close(stopping) }, &got)
		a.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, path, http.NoBody))
		if got == nil {
			t.Error("the operation goes on, want it canceled")
		}
	})
}
