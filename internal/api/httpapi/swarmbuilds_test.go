package httpapi

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
)

// echoBuilder asks for the last file of a context, and returns its content as the digest.
type echoBuilder struct{ engine.Builder }

func (echoBuilder) Build(_ context.Context, _ io.Reader, o engine.BuildOptions, _ io.Writer) (string, error) {
	files, err := o.Capped.Context.List()
	if err != nil {
		return "", err
	}
	if len(files) == 0 {
		return "", &engine.BuildError{Message: o.Capped.Dockerfile, Line: 2}
	}

	var content strings.Builder
	o.Capped.Context.Ask(len(files) - 1)
	err = o.Capped.Context.Receive(len(files)-1, &content)
	return content.String(), err
}

func TestBuildForSwarm(t *testing.T) {
	const list = `{"Dockerfile":"x","Files":2}` + "\n" + `{"Path":"a"}` + "\n" + `{"Path":"b","Size":3}` + "\n"
	server := httptest.NewServer(New(Config{Builder: echoBuilder{}, SwarmImages: control.New(nil)}))
	defer server.Close()

	for _, tc := range []struct {
		body   string
		status int
		want   string
	}{
		{list + "\n\n<\n>c>", 200, `{"Digest":"\n\u003ec"}`},
		{list + "<abc", 200, `{"Failure":{"Message":"EOF"}}`},
		{list + "<abcd>", 200, `got 'd' instead of`},
		{`{"Dockerfile":"x"}` + "\n", 200, `{"Failure":{"Message":"x","Line":2}}`},
		{`{"Dockerfile":"x","Files":1}` + "\n", 500, "read the list of files"},
		{`{"Dockerfile":"x","Files":300001}` + "\n", 400, "the maximum is 300000"},
		{`{"Dockerfile":"x","Platform":"a/b/c/d"}` + "\n", 400, "a/b/c/d"},
		{`{"Dockerfile":"x","Files":1}` + "\n" + `{"Path":"a","Link":"b"}` + "\n", 500, "is neither a file"},
		{"{}\n", 400, "the Dockerfile cannot be empty"},
		{"tar\n", 400, "invalid build request"},
	} {
		var body bytes.Buffer
		zipped := gzip.NewWriter(&body)
		_, _ = io.WriteString(zipped, tc.body)
		_ = zipped.Close()

		req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL+"/shoal/v1/build", &body)
		req.Header.Set("Content-Encoding", "gzip")
		resp, err := server.Client().Do(req)
		if err != nil {
			t.Fatal(err)
		}

		got, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if resp.StatusCode != tc.status || !strings.Contains(string(got), tc.want) {
			t.Errorf("%q: got %d %s, want %d %s", tc.body, resp.StatusCode, got, tc.status, tc.want)
		}
	}
}

// BuildKit writes the list's entries as root, so it gets only what a folder could hold.
func TestAContextIsAnOrdinaryFolder(t *testing.T) {
	folder := func(name string) shoalapi.BuildFile { return shoalapi.BuildFile{Path: name, Mode: fs.ModeDir} }
	link := func(name string) shoalapi.BuildFile {
		return shoalapi.BuildFile{Path: name, Mode: fs.ModeSymlink, Link: "../elsewhere"}
	}

	for name, tc := range map[string]struct {
		files []shoalapi.BuildFile
		want  string
	}{
		"a folder":          {[]shoalapi.BuildFile{folder("a"), {Path: "a/b"}, link("a/c"), {Path: `d\e`}}, ""},
		"the top as a link": {[]shoalapi.BuildFile{link("."), {Path: "a"}}, `"." is not a path inside`},
		"no name":           {[]shoalapi.BuildFile{{}}, `"" is not a path inside`},
		"above the top":     {[]shoalapi.BuildFile{{Path: "../a"}}, "is not a path inside"},
		"an absolute path":  {[]shoalapi.BuildFile{{Path: "/a"}}, "is not a path inside"},
		"below a link":      {[]shoalapi.BuildFile{link("a"), {Path: "a/b"}}, `"a/b" is not in a folder`},
		"without a parent":  {[]shoalapi.BuildFile{{Path: "a/b"}}, `"a/b" is not in a folder`},
		"twice":             {[]shoalapi.BuildFile{{Path: "a"}, link("a")}, `"a" is listed twice`},
		"a device":          {[]shoalapi.BuildFile{{Path: "a", Mode: fs.ModeDevice}}, "is neither a file"},
	} {
		var body bytes.Buffer
		for _, f := range tc.files {
			if err := json.NewEncoder(&body).Encode(f); err != nil {
				t.Fatal(err)
			}
		}

		_, err := newClientContext(bufio.NewReader(&body), len(tc.files), nil).List()
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: got %v, want %q", name, err, tc.want)
		}
	}
}

func FuzzClientContext(f *testing.F) {
	f.Add(`{"Path":"a","Size":2}` + "\n\n<ab>")
	f.Fuzz(func(t *testing.T, body string) {
		c := newClientContext(bufio.NewReader(strings.NewReader(body)), 1, nil)
		files, err := c.List()

		var content bytes.Buffer
		if err == nil && c.Receive(0, &content) == nil {
			whole := string(shoalapi.BuildFileStart) + content.String()
			if int64(content.Len()) != max(files[0].Size, 0) || !strings.Contains(body, whole) {
				t.Errorf("got %q for %+v", &content, files)
			}
		}
	})
}
