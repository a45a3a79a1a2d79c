package shimdata

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

// FuzzEntry compares AppendEntry with encoding/json.
func FuzzEntry(f *testing.F) {
	for _, s := range []string{"", "plain\n", "a \"quoted\" \\ line\r\n", "\x00\x1b[31mred\x1b[0m\t\x7f",
		"ε \u2028 \U0001F40B", "cut \xe2\x82", "\xff\xfeno text", "<&>", "\ufffd"} {
		f.Add([]byte(s))
	}

	at := time.Date(2026, 5, 6, 7, 8, 9, 120, time.UTC)
	f.Fuzz(func(t *testing.T, line []byte) {
		for _, attrs := range []json.RawMessage{nil, json.RawMessage(`{"tag":"x"}`)} {
			got := AppendEntry(nil, line, "stdout", attrs, at)
			if bytes.IndexByte(got, '\n') != len(got)-1 {
				t.Fatalf("%q is not one line", got)
			}

			var e Entry
			if err := json.Unmarshal(got, &e); err != nil {
				t.Fatalf("%q: %v", got, err)
			}

			b, err := json.Marshal(Entry{
				Log:    string(line),
				Stream: "stdout",
				Attrs:  attrs,
				Time:   at,
			})
			if err != nil {
				t.Fatal(err)
			}

			var want Entry
			if err := json.Unmarshal(b, &want); err != nil {
				t.Fatal(err)
			}

			if !reflect.DeepEqual(e, want) {
				t.Fatalf("%q is read as %+v, not as %+v", got, e, want)
			}
		}
	})
}

// BenchmarkLog writes lines of 128 bytes, as bench/ does.
func BenchmarkLog(b *testing.B) {
	lines := bytes.Repeat([]byte(strings.Repeat("x", 127)+"\n"), 8192)
	w, err := OpenLog(Target{Log: filepath.Join(b.TempDir(), "log"), Exit: "x"})
	if err != nil {
		b.Fatal(err)
	}
	defer w.Close()

	b.SetBytes(int64(len(lines)))
	for b.Loop() {
		if err := w.Copy("stdout", bytes.NewReader(lines)); err != nil {
			b.Fatal(err)
		}

		if err := w.file.Truncate(0); err != nil {
			b.Fatal(err)
		}
	}
}
