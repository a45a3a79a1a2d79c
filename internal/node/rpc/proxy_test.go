package rpc

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"testing"
	"testing/iotest"
)

func TestProxyDoesNotReadPastTheBody(t *testing.T) {
	incoming := &struct{ io.Reader }{strings.NewReader("{}")}
	r := httptest.NewRequest(http.MethodPost, "/", incoming)

	NewProxy(nil, "/").Rewrite(&httputil.ProxyRequest{In: r, Out: r})
	got, _ := io.ReadAll(r.Body)
	incoming.Reader = iotest.ErrReader(http.ErrBodyReadAfterClose)
	if _, err := r.Body.Read(make([]byte, 1)); string(got) != "{}" || err != io.EOF {
		t.Errorf("got %q, %v; want the body and its end", got, err)
	}
}
