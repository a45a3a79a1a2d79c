package logs

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

// The tail stays intact if rotations delete old files between seeking and reading. The log keeps three files.
func TestTailThroughRotations(t *testing.T) {
	for _, test := range []struct {
		tail, rotations int
		first           int // expected first line
		compressed      bool
	}{
		{tail: 0, rotations: 0, first: 30},
		{tail: 5, rotations: 0, first: 25},
		{tail: 15, rotations: 0, first: 15},
		{tail: 30, rotations: 0, first: 0},
		{tail: 99, rotations: 0, first: 0},
		{tail: 5, rotations: 1, first: 25},
		{tail: 15, rotations: 1, first: 15},
		{tail: 25, rotations: 1, first: 5},
		{tail: 15, rotations: 2, first: 15},
		{tail: 5, rotations: 3, first: 25},
		{
			tail:       15,
			rotations:  1,
			first:      15,
			compressed: true,
		},
		{
			tail:       25,
			rotations:  0,
			first:      5,
			compressed: true,
		},
	} {
		t.Run(fmt.Sprintf("%+v", test), func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "log")
			line := 0
			write := func() {
				f, err := os.Create(path)
				if err != nil {
					t.Fatal(err)
				}
				defer f.Close()

				for range 10 {
					fmt.Fprintf(f, `{"log":"%d\n","stream":"stdout","time":"2026-01-01T00:00:00Z"}`+"\n", line)
					line++
				}
			}
			rotate := func() {
				for i := 1; i >= 0; i-- {
					from := (&reader{path: path}).filePath(i)
					for _, form := range []string{"", shimdata.CompressedSuffix} {
						err := os.Rename(from+form, fmt.Sprintf("%s.%d%s", path, i+1, form))
						if err != nil && !os.IsNotExist(err) {
							t.Fatal(err)
						}
					}
				}

				write()
			}
			write()
			rotate()
			rotate()
			if test.compressed {
				compress(t, path+".1")
				compress(t, path+".2")
			}

			var got []string
			r := &reader{path: path, opts: engine.LogOptions{Stdout: true}, onLine: func(l engine.LogLine) error {
				got = append(got, strings.TrimSpace(string(l.Line)))
				return nil
			}}
			defer r.close()
			if err := r.seekTail(test.tail); err != nil {
				t.Fatal(err)
			}

			for range test.rotations {
				rotate()
			}

			if err := r.readAvailable(t.Context()); err != nil {
				t.Fatal(err)
			}

			least := test.tail
			if least > 30 {
				least = 30
			}

			if len(got) < least || len(got) > 0 && got[0] != fmt.Sprint(test.first) {
				t.Errorf("%d lines, want at least %d from %d on: %q", len(got), least, test.first, got)
			}
		})
	}
}

// A follower skips no file when the numbering has a gap, as during a rotation or after the shim was killed in one.
func TestFollowThroughAGap(t *testing.T) {
	for _, gap := range []int{5, 4, 3, 2, 1, 0} { // the missing file number
		t.Run(fmt.Sprint(gap), func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "log")
			var got []string
			r := &reader{path: path, opts: engine.LogOptions{Stdout: true}, onLine: func(l engine.LogLine) error {
				got = append(got, strings.TrimSpace(string(l.Line)))
				return nil
			}}
			defer r.close()
			write := func(number, line int) {
				text := fmt.Sprintf(`{"log":"%d\n","stream":"stdout","time":"2026-01-01T00:00:00Z"}`+"\n", line)
				if err := os.WriteFile(r.filePath(number), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			advance := func(want string) {
				t.Helper()
				if err := r.readAvailable(t.Context()); err != nil {
					t.Fatal(err)
				}

				if s := strings.Join(got, " "); s != want {
					t.Fatalf("read %q; want %q", s, want)
				}
			}
			write(0, 0)
			advance("0")
			for i := 5; i >= 1; i-- { // five newer files; the ones from the gap on are already renamed
				at := 5 - i
				if at >= gap {
					at++
				}

				if i == 5 {
					if err := os.Rename(path, r.filePath(6)); err != nil {
						t.Fatal(err)
					}
				}

				write(at, i)
			}

			advance("0 1 2 3 4 5")
			if gap == 0 {
				write(0, 6)
				advance("0 1 2 3 4 5 6")
			}

			var all []string
			again := &reader{path: path, opts: r.opts, onLine: func(l engine.LogLine) error {
				all = append(all, strings.TrimSpace(string(l.Line)))
				return nil
			}}
			defer again.close()
			if err := again.readAvailable(t.Context()); err != nil || strings.Join(all, " ") != strings.Join(got, " ") {
				t.Errorf("from the beginning: %q, %v", all, err)
			}
		})
	}
}

// A follower reads each line exactly once even if the log rotates after every line.
func TestFollowRapidRotations(t *testing.T) {
	const lines = 300
	path := filepath.Join(t.TempDir(), "log")
	w, err := shimdata.OpenLog(shimdata.Target{Log: path, MaxSize: 1, MaxFile: lines + 1})
	if err != nil {
		t.Fatal(err)
	}

	wrote := make(chan error, 1)
	go func() {
		in, out := io.Pipe()
		copied := make(chan error, 1)
		go func() { copied <- w.Copy("stdout", in) }()
		for i := range lines {
			fmt.Fprintln(out, i)
		}

		out.Close()
		wrote <- errors.Join(<-copied, w.Close())
	}()
	n := 0
	r := &reader{path: path, opts: engine.LogOptions{Stdout: true}, onLine: func(l engine.LogLine) error {
		if s := strings.TrimSpace(string(l.Line)); s != fmt.Sprint(n) {
			return fmt.Errorf("read %s; want %d", s, n)
		}

		n++
		return nil
	}}
	defer r.close()
	for done := false; !done; {
		select {
		case err := <-wrote:
			if err != nil {
				t.Fatal(err)
			}

			done = true
		default:
		}

		if err := r.readAvailable(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	if n != lines {
		t.Errorf("read %d lines; want %d", n, lines)
	}
}

func compress(t *testing.T, path string) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	f, err := os.Create(path + shimdata.CompressedSuffix)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	z := gzip.NewWriter(f)
	z.Comment = path
	if _, err := z.Write(b); err != nil {
		t.Fatal(err)
	}

	if err := z.Close(); err != nil {
		t.Fatal(err)
	}

	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
}

// A reader that resumes at a saved position gets the line that was half written when the position was taken.
func TestPositionInAHalfWrittenLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	entry := func(text string) string {
		return `{"log":"` + text + `\n","stream":"stdout","time":"2026-03-04T05:06:07Z"}` + "\n"
	}

	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	read := func(from position) (got string, to position) {
		t.Helper()
		r := &reader{
			path:   path,
			opts:   engine.LogOptions{Stdout: true, Tail: -1},
			onLine: func(l engine.LogLine) error { got += string(l.Line); return nil },
		}
		defer r.close()
		if lost, err := r.seekTo(from); lost || err != nil {
			t.Fatalf("lost %v, %v", lost, err)
		}

		if err := r.run(t.Context(), nil); err != nil {
			t.Fatal(err)
		}

		return got, r.position()
	}
	write(entry("one") + entry("two")[:20])
	got, at := read(position{})
	if got != "one\n" {
		t.Errorf("first %q", got)
	}

	write(entry("one") + entry("two") + entry("three"))
	if got, _ := read(at); got != "two\nthree\n" {
		t.Errorf("then %q", got)
	}
}

func FuzzLogEntry(f *testing.F) {
	f.Add([]byte(`{"log":"x\n","stream":"stdout","time":"2026-01-02T03:04:05Z"}`))
	f.Add([]byte(`{"log":`))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := reader{
			opts:   engine.LogOptions{Stdout: true, Stderr: true},
			onLine: func(engine.LogLine) error { return nil },
		}
		if err := r.emitEntry(b); err != nil {
			t.Errorf("%q: %v", b, err)
		}
	})
}

// The logs of "local" and of log servers keep every byte, and mark the pieces of split lines.
func TestExactOutput(t *testing.T) {
	text := "caf\xe9\n" + strings.Repeat("\xe9", 40_000) + "\n\nunfinished"
	for _, driver := range []string{"local", "fluentd"} {
		o, err := ParseOptions(container.LogConfig{Type: driver})
		if err != nil {
			t.Fatal(err)
		}

		o.target.Log = filepath.Join(t.TempDir(), "log")
		w, err := shimdata.OpenLog(o.target)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(w.Copy("stdout", strings.NewReader(text)), w.Close()); err != nil {
			t.Fatal(err)
		}

		var got string
		var pieces []engine.PartialLine
		r := &reader{path: o.target.Log, opts: engine.LogOptions{Stdout: true, Tail: -1}, onLine: func(l engine.LogLine) error {
			got += string(l.Line)
			pieces = append(pieces, l.Partial)
			return nil
		}}
		t.Cleanup(r.close)
		if err := r.run(t.Context(), nil); err != nil || got != text || len(pieces) != 6 {
			t.Fatalf("%s: %.20q in %d pieces, %v", driver, got, len(pieces), err)
		}

		a, b := pieces[1].ID, pieces[5].ID
		want := []engine.PartialLine{{}, {ID: a, Ordinal: 1}, {ID: a, Ordinal: 2},
			{ID: a, Ordinal: 3, Last: true}, {}, {ID: b, Ordinal: 1}}
		if !slices.Equal(pieces, want) || a == b {
			t.Errorf("%s: pieces %v", driver, pieces)
		}
	}
}
