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
	closedAtItsEnd := io.MultiReader(strings.NewReader("{}"), iotest.ErrReader(http.ErrBodyReadAfterClose))
	r := httptest.NewRequest(http.MethodPost, "/", closedAtItsEnd)
	r.ContentLength = 2

	NewProxy(nil, "/").Rewrite(&httputil.ProxyRequest{In: r, Out: r})
	if got, err := io.ReadAll(r.Body); string(got) != "{}" || err != nil {
		t.Errorf("got %q, %v; want the body and its end", got, err)
	}
}
