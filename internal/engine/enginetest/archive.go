package enginetest

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// buildTar returns a tar archive of entries: "NAME/" is a directory and "NAME=TEXT" a file.
func buildTar(entries ...string) io.Reader {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, e := range entries {
		h := &tar.Header{Typeflag: tar.TypeReg, Mode: 0o640, ModTime: time.Unix(1e9, 0)}
		var text string
		h.Name, text, _ = strings.Cut(e, "=")
		h.Size = int64(len(text))
		if strings.HasSuffix(e, "/") {
			h.Typeflag, h.Mode = tar.TypeDir, 0o750
		}

		if err := errors.Join(w.WriteHeader(h), writeAll(w, text)); err != nil {
			panic(err) // writing to memory cannot fail
		}
	}

	if err := w.Close(); err != nil {
		panic(err)
	}

	return &b
}

func writeAll(w io.Writer, s string) error { _, err := io.WriteString(w, s); return err }

// tarEntries lists an archive in the notation of buildTar.
func (s *suite) tarEntries(r io.Reader) []string {
	s.Helper()
	list := []string{}
	for t := tar.NewReader(r); ; {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			return list
		}
		if err != nil {
			s.Fatalf("archive: %v", err)
		}

		b, err := io.ReadAll(t)
		if err != nil {
			s.Fatalf("archive: %v", err)
		}

		name := h.Name
		if h.Typeflag == tar.TypeReg {
			name += "=" + string(b)
		}

		list = append(list, name)
	}
}

func (s *suite) writeFiles(id, path string, entries ...string) {
	s.Helper()
	if err := s.Engine.WriteFiles(s.ctx, id, path, buildTar(entries...), engine.WriteOptions{}); err != nil {
		s.Fatalf("write files: %v", err)
	}
}

func (s *suite) readFiles(id, path string) []string {
	s.Helper()
	var b bytes.Buffer
	open := func(container.PathStat) (io.Writer, error) { return &b, nil }
	if err := s.Engine.ReadFiles(s.ctx, id, path, open); err != nil {
		s.Fatalf("read files: %v", err)
	}
	return s.tarEntries(&b)
}

func (s *suite) changes(id string) []string {
	s.Helper()
	list, err := s.Engine.Changes(s.ctx, id)
	if err != nil {
		s.Fatalf("changes: %v", err)
	}

	got := []string{}
	for _, c := range list {
		got = append(got, fmt.Sprint(c.Kind, " ", c.Path))
	}

	return got
}

// testArchives writes and reads the files of a created, running, paused and exited container.
func testArchives(s *suite) {
	id := s.create(engine.Spec{}, "print ready", "sleep")
	s.equal("changes of a new container", s.changes(id), []string{})
	s.writeFiles(id, "/tmp", "one=1", "sub/", "sub/two=22")

	checkFiles := func(when string) {
		s.Helper()
		s.equal("the directory, "+when, s.readFiles(id, "/tmp/sub"), []string{"sub/", "sub/two=22"})
		s.equal("the file, "+when, s.readFiles(id, "tmp/one"), []string{"one=1"})
		st, err := s.Engine.StatFile(s.ctx, id, "/tmp/sub/two")
		if err != nil || st.Name != "two" || st.Size != 2 || st.Mode != 0o640 || !st.Mtime.Equal(time.Unix(1e9, 0)) {
			s.Errorf("stat, %s: %+v, %v", when, st, err)
		}

		st, err = s.Engine.StatFile(s.ctx, id, "/tmp/sub")
		if err != nil || !st.Mode.IsDir() || st.Mode.Perm() != 0o750 {
			s.Errorf("stat of a directory, %s: %+v, %v", when, st, err)
		}

		s.equal("changes, "+when, s.changes(id), []string{"C /tmp", "A /tmp/one", "A /tmp/sub", "A /tmp/sub/two"})
		var b bytes.Buffer
		if err := s.Engine.Export(s.ctx, id, &b); err != nil {
			s.Errorf("export, %s: %v", when, err)
		}

		all := s.tarEntries(&b)
		for _, want := range []string{"etc/", "etc/mark=local", "tmp/sub/two=22"} {
			if !slices.Contains(all, want) {
				s.Errorf("the export, %s, does not hold %s: %q", when, want, all)
			}
		}
	}

	checkFiles("before the start")
	s.start(id)
	s.waitForLines(id, 1)
	checkFiles("running")
	if err := s.Engine.Pause(s.ctx, id); err != nil {
		s.Fatal(err)
	}

	checkFiles("paused")
	if err := s.Engine.Unpause(s.ctx, id); err != nil {
		s.Fatal(err)
	}

	s.writeFiles(id, "/etc", "mark=changed")
	s.equal("changes", s.changes(id),
		[]string{"C /etc", "C /etc/mark", "C /tmp", "A /tmp/one", "A /tmp/sub", "A /tmp/sub/two"})
	s.writeFiles(id, "/etc", "mark=local")
	if err := s.Engine.Kill(s.ctx, id, ""); err != nil {
		s.Fatal(err)
	}

	s.wait(id)
	s.equal("the file after the end", s.readFiles(id, "/tmp/one"), []string{"one=1"})
	s.writeFiles(id, "/tmp", "one=one")
	s.equal("a file that was replaced", s.readFiles(id, "/tmp/one"), []string{"one=one"})
}

func testArchivesBadInput(s *suite) {
	id := s.create(engine.Spec{Name: "filebad"}, "sleep")
	_, err := s.Engine.StatFile(s.ctx, "nobody", "/")
	s.wantErr(err, errdefs.IsNotFound, "No such container: nobody")
	_, err = s.Engine.StatFile(s.ctx, "filebad", "/nowhere")
	s.wantErr(err, errdefs.IsNotFound, "Could not find the file /nowhere in container filebad")
	opened := func(container.PathStat) (io.Writer, error) {
		s.Error("an archive of nothing was opened")
		return io.Discard, nil
	}
	s.wantErr(s.Engine.ReadFiles(s.ctx, "filebad", "/nowhere", opened),
		errdefs.IsNotFound, "Could not find the file /nowhere in container filebad")
	s.wantErr(s.Engine.ReadFiles(s.ctx, "nobody", "/", opened), errdefs.IsNotFound, "No such container: nobody")
	s.wantErr(s.Engine.Export(s.ctx, "nobody", io.Discard), errdefs.IsNotFound, "No such container: nobody")
	_, err = s.Engine.Changes(s.ctx, "nobody")
	s.wantErr(err, errdefs.IsNotFound, "No such container: nobody")

	write := func(to string, o engine.WriteOptions, entries ...string) error {
		return s.Engine.WriteFiles(s.ctx, id, to, buildTar(entries...), o)
	}
	s.wantErr(write("/nowhere", engine.WriteOptions{}, "a=1"),
		errdefs.IsNotFound, "Could not find the file /nowhere in container "+id)
	s.wantErr(write("/etc/mark", engine.WriteOptions{}, "a=1"),
		errdefs.IsInvalidArgument, "extraction point is not a directory")
	s.wantErr(write("/tmp", engine.WriteOptions{}, "../etc/bad=1"),
		errdefs.IsInvalidArgument, `invalid entry name "../etc/bad"`)
	s.wantErr(write("/", engine.WriteOptions{KeepKinds: true}, "etc=1"),
		errdefs.IsInvalidArgument, `cannot overwrite directory "etc" with non-directory "/"`)
	s.wantErr(write("/etc", engine.WriteOptions{KeepKinds: true}, "mark/"),
		errdefs.IsInvalidArgument, `cannot overwrite non-directory "mark" with directory "/etc"`)
	s.equal("changes by what was refused", s.changes(id), []string{})

	garbage := "no archive, but long enough to be taken for a header of one" + strings.Repeat(".", 512)
	if err := s.Engine.WriteFiles(s.ctx, id, "/tmp", strings.NewReader(garbage), engine.WriteOptions{}); err == nil {
		s.Error("an invalid archive was accepted")
	}

	ro := s.create(engine.Spec{HostConfig: &container.HostConfig{ReadonlyRootfs: true}}, "print ready", "sleep")
	for _, when := range []string{"before the start", "running"} {
		err := s.Engine.WriteFiles(s.ctx, ro, "/tmp", buildTar("a=1"), engine.WriteOptions{})
		s.wantErr(err, errdefs.IsInvalidArgument, "container rootfs is marked read-only")
		s.equal("a read-only file, "+when, s.readFiles(ro, "/etc/mark"), []string{"mark=local"})
		s.start(ro)
		s.waitForLines(ro, 1)
	}
}
