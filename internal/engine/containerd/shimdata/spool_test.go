package shimdata

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
)

func TestSpoolHoldsTheNewestFiles(t *testing.T) {
	for _, maxFile := range []int{1, 3} {
		target := Target{Log: filepath.Join(t.TempDir(), "log"), Exit: "exit", Keep: true}
		target.MaxSize, target.MaxFile = 1, maxFile
		target, _, err := ParseTarget(target.URL())
		if err != nil {
			t.Fatal(err)
		}

		w, err := OpenLog(target)
		if err != nil {
			t.Fatal(err)
		}
		defer w.Close()

		const lost = 10
		for i := range lost + maxSpoolFiles + maxFile {
			if err := w.write([]byte(strconv.Itoa(i))); err != nil {
				t.Fatal(err)
			}
		}

		paths, _ := filepath.Glob(SpoolDir(target.Log) + "/*")
		if len(paths) != maxSpoolFiles {
			t.Fatalf("max-file %d: the spool has %d files", maxFile, len(paths))
		}

		for i, path := range paths {
			if got, err := os.ReadFile(path); string(got) != strconv.Itoa(lost+i) {
				t.Fatalf("max-file %d: file %d holds %q, %v", maxFile, i, got, err)
			}
		}
	}
}
