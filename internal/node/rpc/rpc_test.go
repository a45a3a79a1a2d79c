package rpc

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestRefusalsTravelWithTheirClassAndWords(t *testing.T) {
	for _, class := range errorClasses {
		want := class.class.WithMessage("no: " + class.class.Error())
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			Respond(w, nil, want)
		}))
		client := &http.Client{Transport: redirectTransport{srv.URL}}
		err := Post(t.Context(), client, "/x", struct{}{}, nil)
		srv.Close()
		if !errors.Is(err, class.class) || err.Error() != want.Error() {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

// redirectTransport sends every request to one server.
type redirectTransport struct{ to string }

func (t redirectTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r.URL.Host = strings.TrimPrefix(t.to, "http://")
	return http.DefaultTransport.RoundTrip(r)
}

// A manager tells the leader by a header for which worker it asks. Without it, the request passes for its own.
func TestAProxysCallerCannotHaveHeadersDropped(t *testing.T) {
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write([]byte(r.Header.Get("Shoal-Fetcher")))
	}))
	defer srv.Close()

	r, w := httptest.NewRequest(http.MethodPost, "/x", nil), httptest.NewRecorder()
	r.Header.Set("Connection", "shoal-fetcher")
	r.Header.Set("Shoal-Fetcher", "worker")
	NewProxy(redirectTransport{srv.URL}, "/x").ServeHTTP(w, r)
	if got := w.Body.String(); got != "worker" {
		t.Errorf("the header arrived as %q, want worker", got)
	}
}
