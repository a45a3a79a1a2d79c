package shimdata

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func openTestLog(t *testing.T, target Target) *LogWriter {
	w, err := OpenLog(target)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { w.Close() })
	return w
}

// lastText returns the text of the last entry that can be read.
func lastText(t *testing.T, path string) (text string) {
	log, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	var d Decoder
	for entry := range bytes.Lines(log) {
		if d.Decode(entry) {
			text = string(d.Text)
		}
	}

	return text
}

// mountSmallDisk returns a directory with room for 64 KB.
func mountSmallDisk(t *testing.T) string {
	dir := t.TempDir()
	if err := syscall.Mount("none", dir, "tmpfs", 0, "size=64k"); err != nil {
		t.Skip("cannot mount a small disk:", err)
	}

	t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
	return dir
}

// onRead is an empty reader that calls itself.
type onRead func()

func (f onRead) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

func TestUnfinishedLineHoldsNoOtherBack(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	var got string
	output := io.MultiReader(strings.NewReader("started\nwaiting..."), onRead(func() { got = lastText(t, path) }))
	if err := openTestLog(t, Target{Log: path}).Copy("stdout", output); err != nil || got != "started" {
		t.Errorf("while the container is silent, its log ends with %q (%v)", got, err)
	}
}

func TestSpoolDoesNotFillTheDisk(t *testing.T) {
	for _, maxFile := range []int{1, 3} {
		target := Target{Log: filepath.Join(mountSmallDisk(t), "log"), Keep: true}
		target.MaxSize, target.MaxFile = 4096, maxFile
		err := openTestLog(t, target).Copy("stdout", strings.NewReader(strings.Repeat("line\n", 2000)+"last\n"))
		if got := lastText(t, target.Log); err != nil || got != "last" {
			t.Errorf("max-file %d: the log ends with %q (%v)", maxFile, got, err)
		}
	}
}

func TestFirstLineAfterAFullDisk(t *testing.T) {
	dir := mountSmallDisk(t)
	path, ballast := filepath.Join(dir, "log"), filepath.Join(dir, "ballast")
	if err := os.WriteFile(ballast, make([]byte, 60<<10), 0o600); err != nil {
		t.Fatal(err)
	}

	w := openTestLog(t, Target{Log: path})
	for range 2 {
		if err := w.Copy("stdout", strings.NewReader(strings.Repeat("x", 5000))); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("on a full disk: %v", err)
		}
	}

	err := errors.Join(os.Remove(ballast), w.Copy("stdout", strings.NewReader("next\n")))
	if got := lastText(t, path); err != nil || got != "next" {
		t.Errorf("the log ends with %q (%v)", got, err)
	}
}
