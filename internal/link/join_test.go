package link

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyFailedJoinsCountAgainstAnAddress(t *testing.T) {
	const seconds = 20
	for _, c := range []struct {
		name        string
		paths       []string // requested in turn, 200 times a second each
		good, wrong int      // at least and at most so many get through
	}{
		{"valid tokens", []string{"/good"}, joinRate * seconds, 0},
		{"wrong tokens", []string{"/wrong"}, 0, joinHostBurst + joinHostRate*seconds},
		{"valid ones buy no guesses", []string{"/good", "/wrong"}, 0, joinHostBurst + joinHostRate*seconds},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				served := map[string]int{}
				l := newJoinLimiter(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					served[r.URL.Path]++
					if r.URL.Path == "/wrong" {
						w.WriteHeader(http.StatusBadRequest)
					}

					_, _ = io.WriteString(w, "{}")
				}))

				tick := time.Tick(time.Second / 200)
				for range 200 * seconds {
					for _, path := range c.paths {
						l.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, path, nil))
					}

					<-tick
				}

				good, wrong := served["/good"], served["/wrong"]
				if good < c.good || wrong > c.wrong || good+wrong > joinBurst+joinRate*seconds {
					t.Errorf("%d valid and %d wrong requests were served in %d s", good, wrong, seconds)
				}
			})
		})
	}
}
