package shimdata

import (
	"os"
	"testing"

	"shoal.dev/shoal/internal/lib/durable/durabletest"
)

func TestExitFormat1(t *testing.T) {
	const path = "testdata/format-1/exit.json"
	exit, err := ReadExit(path)
	if err != nil {
		t.Fatal(err)
	}

	durabletest.CheckSpecimen(t, path, exit)
}

func TestPowerCutDuringCompression(t *testing.T) {
	root := t.TempDir()
	if err := os.WriteFile(root+"/log.1", []byte("line"), 0o600); err != nil {
		t.Fatal(err)
	}

	disk := durabletest.Watch(t, root)
	if err := compressFile(root + "/log.1"); err != nil {
		t.Fatal(err)
	}

	whole, err := os.ReadFile(root + "/log.1.gz")
	if err != nil {
		t.Fatal(err)
	}

	for _, dir := range disk.AllCuts() {
		plain, _ := os.ReadFile(dir + "/log.1")
		compressed, _ := os.ReadFile(dir + "/log.1.gz")
		if string(plain) != "line" && string(compressed) != string(whole) {
			t.Errorf("a cut left %q and %q", plain, compressed)
		}
	}
}
