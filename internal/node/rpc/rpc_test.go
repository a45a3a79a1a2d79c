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
