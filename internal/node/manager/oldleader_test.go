package manager

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestAnOldLeadersRefusalIsExplained(t *testing.T) {
	for refusal, want := range map[string]string{
		"only changes of the swarm are forwarded": "upgrade all managers",
		"only swarm writes may be forwarded":      "upgrade all managers",
		"only managers forward requests":          "only managers forward requests",
	} {
		leader := httptest.NewRecorder()
		http.Error(leader, refusal, http.StatusForbidden)

		resp := leader.Result()
		err := readLeaderResponse(resp)
		if body, _ := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(body), want) {
			t.Errorf("%s: got %s, %v, want %q", refusal, body, err, want)
		}
	}
}
