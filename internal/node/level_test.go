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

func TestADryRunTakesNoLevel(t *testing.T) {
	r := httptest.NewRequest(http.MethodGet, "/v1.56"+shoalapi.PathRules, nil)
	if !usesDefaultFeature(r) {
		t.Error("a list of rules does not count as use")
	}

	r.Header.Set(shoalapi.HeaderDryRun, "id")
	if usesDefaultFeature(r) {
		t.Error("it counts as use in a dry run")
	}
}
