package httpapi_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/engine"
)

// tracingBuilder reports one status to a build that wants them.
type tracingBuilder struct{ *apitest.Builder }

func (b tracingBuilder) Build(ctx context.Context, r io.Reader, o engine.BuildOptions, _ io.Writer) (string, error) {
	o.Trace([]byte("one"))
	return b.Builder.Build(ctx, r, o, io.Discard)
}

func TestBuildForABuildKitClient(t *testing.T) {
	b := tracingBuilder{&apitest.Builder{}}
	h := httpapi.New(httpapi.Config{Builder: b})
	w := request(t, h, "POST", `/build?version=2&session=s1&outputs=[{"Type":"moby"}]`, "application/x-tar", "context")

	want := `{"id":"moby.buildkit.trace","aux":"b25l"}` + "\r\n" +
		`{"id":"moby.image.id","aux":{"ID":"` + apitest.BuiltID + `"}}` + "\r\n"
	if w.Body.String() != want {
		t.Errorf("got %q, want %q", w.Body, want)
	}
	if o := b.LastOptions; o.Session != "s1" || o.Output == nil || o.Output.Type != "moby" {
		t.Errorf("got the options %+v, want the session and the output", o)
	}
}

func TestOnlyGRPCOverHTTP2ReachesBuildKit(t *testing.T) {
	h := httpapi.WithGRPC(&apitest.Builder{}, http.NotFoundHandler())
	for _, tc := range []struct {
		major       int
		contentType string
		want        int
	}{{2, "application/grpc+proto", 200}, {2, jsonType, 404}, {1, "application/grpc", 404}} {
		w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/moby.buildkit.v1.Control/Info", strings.NewReader("x"))
		r.ProtoMajor = tc.major
		r.Header.Set("Content-Type", tc.contentType)
		h.ServeHTTP(w, r)
		if w.Code != tc.want {
			t.Errorf("%+v: got %d", tc, w.Code)
		}
	}
}
