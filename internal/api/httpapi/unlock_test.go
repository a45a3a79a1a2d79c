package httpapi_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/link/pki"
)

func TestUnlock(t *testing.T) {
	s := apitest.NewSwarm(apitest.Outside)
	if _, err := s.Init(t.Context(), swarm.InitRequest{AutoLockManagers: true}); err != nil {
		t.Fatal(err)
	}

	key, err := s.Control.UnlockKey(t.Context())
	if err != nil || key == "" {
		t.Fatalf("the key is %q, %v", key, err)
	}

	h := swarmHandler(s)
	do := func(method, path, body string) (int, string) {
		r := httptest.NewRequest(method, path, strings.NewReader(body))
		r.Header.Set("Content-Type", "application/json")
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		return w.Code, strings.TrimSpace(w.Body.String())
	}
	if code, body := do("GET", "/v1.56/swarm/unlockkey", ""); code != http.StatusOK || body != `{"UnlockKey":"`+key+`"}` {
		t.Errorf("the key: %d %s", code, body)
	}

	s.Become(apitest.Locked)
	for _, c := range []struct {
		name, key string
		code      int
		text      string
	}{
		{"what is no key", "open sesame", http.StatusBadRequest, "invalid key string"},
		{"another key", pki.FormatUnlockKey(pki.NewUnlockKey()), http.StatusUnauthorized, "another swarm's key"},
		{"the key", key, http.StatusOK, ""},
		{"the key again", key, http.StatusConflict, "swarm is not locked"},
	} {
		if code, body := do("POST", "/v1.56/swarm/unlock", `{"UnlockKey":"`+c.key+`"}`); code != c.code || !strings.Contains(body, c.text) {
			t.Errorf("%s: %d %s", c.name, code, body)
		}
	}
}
