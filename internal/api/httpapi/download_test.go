package httpapi

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func TestDownload(t *testing.T) {
	hold := make(chan struct{})
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/good":
			_, _ = io.WriteString(w, "all of it")
		case "/stuck":
			_, _ = io.WriteString(w, "half")
			w.(http.Flusher).Flush()
			<-hold
		case "/silent":
			<-hold
		default:
			http.NotFound(w, r)
		}
	}))
	defer s.Close()
	defer close(hold)
	host := strings.TrimPrefix(s.URL, "http://")
	for _, c := range []struct {
		src, want, err string
		stall          time.Duration
	}{
		{s.URL + "/good", "all of it", "", time.Minute},
		{host + "/good", "all of it", "", time.Minute},
		{s.URL + "/gone", "", "failed to GET " + s.URL + "/gone with status 404 Not Found", time.Minute},
		{s.URL + "/stuck", "half", host + " has been silent for 1m0s", time.Minute},
		{s.URL + "/silent", "", host + " has been silent for 50ms", 50 * time.Millisecond},
		{"file:///etc/passwd", "", "must be '-' or an http or https URL", time.Minute},
		{"", "", "must be '-' or an http or https URL", time.Minute},
	} {
		t.Run(c.src, func(t *testing.T) {
			var got []byte
			r, err := download(t.Context(), c.src, c.stall)
			if err == nil {
				if strings.HasSuffix(c.src, "/stuck") { // only the wait after the first data is short
					r.(*stallReader).timeout = time.Millisecond
				}

				got, err = io.ReadAll(r)
				r.Close()
			}

			if isGone := strings.HasSuffix(c.src, "/gone"); isGone != (StatusOf(err) == http.StatusNotFound) {
				t.Errorf("status %d for %v", StatusOf(err), err)
			}

			if string(got) != c.want || c.err == "" && err != nil ||
				c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)) {
				t.Errorf("%q, %v", got, err)
			}
		})
	}
}
