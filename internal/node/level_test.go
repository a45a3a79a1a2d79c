package node

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestCardOfAnotherSwarmIsNoUseOfItsConsole(t *testing.T) {
	for path, want := range map[string]bool{"/": true, "/api/stream": true, "/api/views/status": false} {
		if got := usesDefaultFeature(httptest.NewRequest(http.MethodGet, shoalapi.PathConsole+path, nil)); got != want {
			t.Errorf("%s counts as use: %v, want %v", path, got, want)
		}
	}
}
