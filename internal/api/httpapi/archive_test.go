package httpapi_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/engine"
)

// tarWithFile returns a tar archive that contains one file.
func tarWithFile(t *testing.T, name, text string) io.Reader {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(text))}); err != nil {
		t.Fatal(err)
	}

	if _, err := io.WriteString(w, text); err != nil {
		t.Fatal(err)
	}

	if err := w.Close(); err != nil {
		t.Fatal(err)
	}

	return &b
}

// listFiles returns the entries of a tar archive as NAME=CONTENT.
func listFiles(t *testing.T, r io.Reader) (files []string) {
	t.Helper()
	for a := tar.NewReader(r); ; {
		h, err := a.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		if err != nil {
			t.Fatal(err)
		}

		b, err := io.ReadAll(a)
		if err != nil {
			t.Fatal(err)
		}

		files = append(files, h.Name+"="+string(b))
	}
}

func TestClientFiles(t *testing.T) {
	e := newSpy()
	c, ctx := newClient(t, engineHandler(e))
	if _, err := c.ContainerCreate(ctx, client.ContainerCreateOptions{
		Name:   "box",
		Config: &container.Config{Image: "hello:1"},
	}); err != nil {
		t.Fatal(err)
	}

	if d, err := c.ContainerDiff(ctx, "box", client.ContainerDiffOptions{}); err != nil || len(d.Changes) != 0 {
		t.Errorf("diff %+v, %v", d, err)
	}

	for _, o := range []client.CopyToContainerOptions{{CopyUIDGID: true}, {AllowOverwriteDirWithFile: true}} {
		o.DestinationPath, o.Content = "/tmp", tarWithFile(t, "f", "text")
		if _, err := c.CopyToContainer(ctx, "box", o); err != nil {
			t.Fatal(err)
		}

		if want := (engine.WriteOptions{
			OwnerUser: o.CopyUIDGID,
			KeepKinds: !o.AllowOverwriteDirWithFile,
		}); e.written != want {
			t.Errorf("the engine got %+v, want %+v", e.written, want)
		}
	}

	st, err := c.ContainerStatPath(ctx, "box", client.ContainerStatPathOptions{Path: "/tmp/f"})
	if err != nil || st.Stat.Name != "f" || st.Stat.Size != 4 || st.Stat.Mode != 0o644 {
		t.Errorf("stat %+v, %v", st, err)
	}

	from, err := c.CopyFromContainer(ctx, "box", client.CopyFromContainerOptions{SourcePath: "/tmp/f"})
	if err != nil {
		t.Fatal(err)
	}
	defer from.Content.Close()

	if got := listFiles(t, from.Content); !slices.Equal(got, []string{"f=text"}) || from.Stat.Size != 4 {
		t.Errorf("%s, %+v", got, from.Stat)
	}

	all, err := c.ContainerExport(ctx, "box", client.ContainerExportOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer all.Close()

	if got := listFiles(t, all); !slices.Contains(got, "tmp/f=text") {
		t.Errorf("the export has %q, want tmp/f among them", got)
	}

	d, err := c.ContainerDiff(ctx, "box", client.ContainerDiffOptions{})
	diff := cmp.Diff([]container.FilesystemChange{
		{Kind: container.ChangeModify, Path: "/tmp"},
		{Kind: container.ChangeAdd, Path: "/tmp/f"},
	}, d.Changes)
	if diff != "" || err != nil {
		t.Error(diff, err)
	}

	if _, err := c.ContainerStatPath(ctx, "box", client.ContainerStatPathOptions{Path: "/no"}); !errdefs.IsNotFound(err) {
		t.Errorf("stat of a missing file: %v", err)
	}

	_, err = c.CopyFromContainer(ctx, "box", client.CopyFromContainerOptions{SourcePath: "/no"})
	if !errdefs.IsNotFound(err) || !strings.Contains(err.Error(), "Could not find the file /no in container box") {
		t.Errorf("copy of a missing file: %v", err)
	}
}

func TestArchive(t *testing.T) {
	e := apitest.NewEngine()
	h := engineHandler(e)
	if w := request(t, h, "POST", "/containers/create?name=box", jsonType, `{"Image":"hello:1"}`); w.Code != 201 {
		t.Fatal(w.Body)
	}

	if err := e.WriteFiles(t.Context(), "box", "/tmp", tarWithFile(t, "f", "text"), engine.WriteOptions{}); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		name, method, path string
		status             int
		message            string
	}{
		{"no path", "HEAD", "/containers/box/archive", 400, ""},
		{"no path to read", "GET", "/containers/box/archive", 400, "bad parameter: path cannot be empty"},
		{"no path to write to", "PUT", "/containers/box/archive?path=", 400, "bad parameter: path cannot be empty"},
		{"no name", "GET", "/containers//archive?path=/", 400, "bad parameter: name cannot be empty"},
		{"an unknown container", "GET", "/containers/nobody/archive?path=/", 404, "No such container: nobody"},
		{"an unknown container, changes", "GET", "/containers/nobody/changes", 404, "No such container: nobody"},
		{"an unknown container, export", "GET", "/containers/nobody/export", 404, "No such container: nobody"},
		{"an unknown file", "HEAD", "/containers/box/archive?path=/x", 404, ""},
		{"an unknown file to read", "GET", "/containers/box/archive?path=/x", 404,
			"Could not find the file /x in container box"},
		{"a file to write to", "PUT", "/containers/box/archive?path=/tmp/f", 400, "extraction point is not a directory"},
		{"the old way", "POST", "/containers/box/copy", 501, "copying from a container is not supported"},
	} {
		w := request(t, h, c.method, c.path, "", "")
		if w.Code != c.status || !strings.HasPrefix(w.Body.String(), `{"message":"`+c.message) && c.message != "" {
			t.Errorf("%s: %d %s", c.name, w.Code, w.Body)
		}
	}

	w := request(t, h, "HEAD", "/containers/box/archive?path=/tmp/f", "", "")
	b, err := base64.StdEncoding.DecodeString(w.Header().Get("X-Docker-Container-Path-Stat"))
	if err != nil || w.Code != 200 || !strings.Contains(string(b), `"name":"f","size":4,"mode":420`) {
		t.Errorf("%d %s, %v", w.Code, b, err)
	}

	for accept, want := range map[string]string{"": "", "gzip": "gzip", "deflate, gzip;q=1.0": "gzip", "gzip;q=0": "", "identity": ""} {
		w := request(t, h, "GET", "/containers/box/archive?path=/tmp/f", "", "", "Accept-Encoding", accept)
		var r io.Reader = w.Body
		if want != "" {
			r, err = gzip.NewReader(w.Body)
			if err != nil {
				t.Fatal(err)
			}
		}

		got := w.Header().Get("Content-Encoding")
		if got != want || w.Header().Get("Content-Type") != "application/x-tar" ||
			!slices.Equal(listFiles(t, r), []string{"f=text"}) {
			t.Errorf("%q gave %q", accept, got)
		}
	}
}

func TestClientCommit(t *testing.T) {
	e := newSpy()
	c, ctx := newClient(t, engineHandler(e))
	if _, err := c.ContainerCreate(ctx, client.ContainerCreateOptions{
		Name:   "box",
		Config: &container.Config{Image: "hello:1"},
	}); err != nil {
		t.Fatal(err)
	}

	r, err := c.ContainerCommit(ctx, "box", client.ContainerCommitOptions{
		Reference: "made",
		Comment:   "why",
		Author:    "who",
		Changes:   []string{"ENV a=b", "USER 7"},
		NoPause:   true,
		Config:    &container.Config{User: "8"},
	})
	if err != nil || !strings.HasPrefix(r.ID, "sha256:") {
		t.Fatalf("%+v, %v", r, err)
	}

	got := e.committed
	if got.Ref.String() != "docker.io/library/made:latest" || got.Author != "who" || got.Comment != "why" ||
		got.Pause ||
		len(got.Changes) != 2 || got.Config == nil || got.Config.User != "8" {
		t.Errorf("the engine got %+v", got)
	}

	_, err = c.ContainerCommit(ctx, "box", client.ContainerCommitOptions{})
	if err != nil || e.committed.Ref != nil || !e.committed.Pause {
		t.Errorf("without options: %+v, %v", e.committed, err)
	}
}

func TestCommit(t *testing.T) {
	h := engineHandler(apitest.NewEngine())
	if w := request(t, h, "POST", "/containers/create?name=box", jsonType, `{"Image":"hello:1"}`); w.Code != 201 {
		t.Fatal(w.Body)
	}

	for _, c := range []struct {
		name, query, body string
		status            int
		message           string
	}{
		{"good", "container=box&repo=x/y&tag=2&pause=0", `{}`, 201, `{"Id":"sha256:`},
		{"no container", "", `{}`, 404, `{"message":"No such container: `},
		{"an unknown container", "container=nobody", `{}`, 404, `{"message":"No such container: nobody`},
		{"a bad name", "container=box&repo=UPPER", `{}`, 400, `{"message":"invalid reference format`},
		{"a bad tag", "container=box&repo=x&tag=:", `{}`, 400, `{"message":"invalid tag format`},
		{"a digest", "container=box&repo=x@sha256:" + strings.Repeat("a", 64), `{}`, 400,
			`{"message":"cannot import digest reference`},
		{"a bad change", "container=box&changes=FROM+x", `{}`, 400, `{"message":"FROM is not a valid change command`},
		{"a config that is none", "container=box", `{"Cmd":7`, 400, `{"message":"invalid JSON`},
	} {
		w := request(t, h, "POST", "/commit?"+c.query, jsonType, c.body)
		if w.Code != c.status || !strings.HasPrefix(w.Body.String(), c.message) {
			t.Errorf("%s: %d %s", c.name, w.Code, w.Body)
		}
	}
}
