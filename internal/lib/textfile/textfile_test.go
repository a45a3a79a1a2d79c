package textfile

import (
	"crypto/rand"
	"strings"
	"testing"
)

func TestDecodeGivesOneTextForEveryEditor(t *testing.T) {
	for _, saved := range []string{
		"a\nb\n", "a\r\nb\r\n", "a\rb\r", "a\rb\n", "\ufeffa\nb\n",
		"\xff\xfea\x00\r\x00\n\x00b\x00\r\x00", "\xfe\xff\x00a\x00\n\x00b\x00\n",
	} {
		if got, want := Decode([]byte(saved)), "a\nb\n"; got != want {
			t.Errorf("%q: got %q, want %q", saved, got, want)
		}
	}
}

func TestToUTF8MarksInvalidUTF16(t *testing.T) {
	for _, saved := range []string{"\xff\xfea\x00b", "\xff\xfea\x00\x00\xd8"} {
		if got, want := string(ToUTF8([]byte(saved))), "a\ufffd"; got != want {
			t.Errorf("%q: got %q, want %q", saved, got, want)
		}
	}
}

func TestReadAllStopsAtTheLimit(t *testing.T) {
	if data, err := ReadAll(strings.NewReader("abc"), "x", 3); string(data) != "abc" || err != nil {
		t.Errorf("at the limit: got %q and %v, want abc", data, err)
	}
	if _, err := ReadAll(rand.Reader, "x", 3); err == nil {
		t.Error("got no error for an endless stream")
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte("\xff\xfe\r\x00a"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if got := Decode(data); strings.Contains(got, "\r") {
			t.Errorf("got %q, want no CR", got)
		}
	})
}
