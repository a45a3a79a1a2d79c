package volume

import (
	"os"
	"path/filepath"
	"testing"
)

func TestSeedSubpath(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	image, data, outside := t.TempDir(), t.TempDir(), t.TempDir()
	must(os.MkdirAll(image+"/conf.d", 0o755))
	must(os.WriteFile(image+"/conf.d/site", []byte("from the image"), 0o644))
	must(os.Chmod(image, 0o750))

	must(os.MkdirAll(data+"/deep/empty", 0o700))
	must(os.MkdirAll(data+"/full/own", 0o700))
	must(os.WriteFile(data+"/file", nil, 0o600))
	must(os.Symlink(outside, data+"/out"))

	for subpath, want := range map[string]bool{
		"deep/empty": true, "full": false, "file": false, "out": false, "missing": false,
	} {
		must(seedSubpath(t.Context(), data, subpath, image))
		if _, err := os.Stat(filepath.Join(data, subpath, "conf.d/site")); (err == nil) != want {
			t.Errorf("%s: %v, want seeded: %t", subpath, err, want)
		}
	}

	if st, err := os.Stat(data + "/deep/empty"); err != nil || st.Mode().Perm() != 0o750 {
		t.Errorf("got %v, %v; want the mode of the image's directory", st, err)
	}
}
