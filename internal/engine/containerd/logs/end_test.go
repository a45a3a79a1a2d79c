package logs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/engine"
)

// growingLog writes numbered lines as a shim does, and keeps three files.
type growingLog struct {
	reader       *reader
	linesPerFile int
	written      int
}

func (l *growingLog) write(t *testing.T, lines int) {
	t.Helper()
	for range lines {
		if l.written%l.linesPerFile == 0 {
			l.rotate(t)
		}

		f, err := os.OpenFile(l.reader.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
		if err != nil {
			t.Fatal(err)
		}

		_, err = fmt.Fprintf(f, `{"log":"%d\n","stream":"stdout","time":"2026-01-01T00:00:00Z"}`+"\n", l.written)
		if err != nil {
			t.Fatal(err)
		}

		// While the file is open, no later file can get its inode within the same tick of the clock.
		t.Cleanup(func() { f.Close() })
		l.written++
	}
}

func (l *growingLog) rotate(t *testing.T) {
	t.Helper()
	for i := 1; i >= 0; i-- {
		err := os.Rename(l.reader.filePath(i), l.reader.filePath(i+1))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			t.Fatal(err)
		}
	}
}

// A read that does not follow the log ends, even if the container writes faster than the log is read.
func TestReadEndsWhileTheLogGrows(t *testing.T) {
	for _, test := range []struct {
		name                      string
		tail, linesPerFile, speed int // speed is the number of lines written for each line read
		want                      string
	}{
		{"one file", -1, 1000, 2, "0 1 2 3 4 5"},
		{"the tail of one file", 2, 1000, 2, "4 5"},
		{"rotations", -1, 4, 2, "0 1 2 3 4 5"},
		{"a tail across rotations", 3, 4, 2, "3 4 5"},
		{"the last file is deleted before its turn", -1, 4, 5, "0 1 2 3"},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := &reader{path: filepath.Join(t.TempDir(), "log"), opts: engine.LogOptions{Stdout: true, Tail: test.tail}}
			defer r.close()
			log := &growingLog{reader: r, linesPerFile: test.linesPerFile}
			log.write(t, 6)

			var got []string
			r.onLine = func(l engine.LogLine) error {
				got = append(got, strings.TrimSpace(string(l.Line)))
				if len(got) > 20 {
					return errors.New("the read does not end")
				}

				log.write(t, test.speed)
				return nil
			}

			err := r.run(t.Context(), nil)
			if lines := strings.Join(got, " "); err != nil || lines != test.want {
				t.Errorf("read %q, %v; want %q", lines, err, test.want)
			}
		})
	}
}
