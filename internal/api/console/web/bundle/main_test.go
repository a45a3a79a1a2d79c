package main

import (
	"bytes"
	"compress/gzip"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal.dev/shoal/test/need"
)

const regenerate = "run: go generate ./internal/api/console/web"

func readFile(t *testing.T, name string) []byte {
	t.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}

	return data
}

func TestTypesAreCurrent(t *testing.T) {
	t.Chdir("..")
	if !bytes.Equal(readFile(t, typesFile), declareTypes()) {
		t.Errorf("%s differs from the server's messages; %s", typesFile, regenerate)
	}
}

// The comparison is of uncompressed bytes, since versions of Go compress differently.
func TestBundleIsCurrent(t *testing.T) {
	t.Chdir("..")
	want, err := build()
	if err != nil {
		t.Fatal(err)
	}

	committed, err := os.ReadDir("assets")
	if err != nil || len(committed) != len(want) {
		t.Fatalf("assets has %d files (%v), want %d; %s", len(committed), err, len(want), regenerate)
	}

	for _, file := range committed {
		r, err := gzip.NewReader(bytes.NewReader(readFile(t, filepath.Join("assets", file.Name()))))
		if err != nil {
			t.Fatal(err)
		}

		got, err := io.ReadAll(r)
		if err != nil || !bytes.Equal(got, want[strings.TrimSuffix(file.Name(), ".gz")]) {
			t.Errorf("%s is not what the sources make (%v); %s", file.Name(), err, regenerate)
		}
	}
}

func TestSizeBudgets(t *testing.T) {
	t.Chdir("..")
	files, err := build()
	if err != nil {
		t.Fatal(err)
	}

	budgets := map[string]int{
		"first screen": 30_000,
		"deferred":     40_000,
		"alerts":       5000,
		"files":        5000,
		"terminal":     95_000,
		"licenses.txt": 2000,
	}
	sizes := map[string]int{"first screen": len(readFile(t, "index.html"))}
	for name, data := range files {
		part, _, _ := strings.Cut(name, "-")
		if budgets[part] == 0 {
			part = "first screen"
		}

		sizes[part] += len(compress(data))
	}

	t.Log(sizes)
	for part, budget := range budgets {
		if sizes[part] == 0 || sizes[part] > budget {
			t.Errorf("%s has %d bytes compressed, want 1 to %d", part, sizes[part], budget)
		}
	}
}

// npm has checked node_modules against the hashes in package-lock.json.
func TestLibrariesAreAsPublished(t *testing.T) {
	t.Chdir("..")
	if _, err := os.Stat("node_modules"); err != nil {
		need.Missing(t, "the published packages are missing: run make web-tools")
	}

	err := fs.WalkDir(os.DirFS("third_party"), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}

		if !bytes.Equal(readFile(t, "third_party/"+name), readFile(t, "node_modules/"+name)) {
			t.Errorf("third_party/%s differs from the published file; copy it from node_modules", name)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
