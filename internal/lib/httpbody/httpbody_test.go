package httpbody

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestTheEndOutlastsTheStartOfTheResponse(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		out := r.Clone(r.Context())
		KeepEnd(out)

		// As a transport reads, with the response in between.
		io.CopyN(w, out.Body, out.ContentLength)
		w.(http.Flusher).Flush()
		_, err := out.Body.Read(make([]byte, 1))
		fmt.Fprint(w, " ", err)
	}))
	defer server.Close()

	resp, err := server.Client().Post(server.URL, "", strings.NewReader("body"))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	if got, err := io.ReadAll(resp.Body); string(got) != "body EOF" || err != nil {
		t.Errorf("got %q, %v; want the body and its end", got, err)
	}
}
