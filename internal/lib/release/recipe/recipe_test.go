package recipe

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/fstest"

	"shoal.dev/shoal/internal/lib/release"
)

// addRecipe puts the recipe for pkg into archive, and returns how many of the package's bytes it holds.
func addRecipe(t testing.TB, archive fstest.MapFS, pkg []byte, names ...string) int {
	t.Helper()
	r, err := Derive(pkg, names, archive.ReadFile)
	if err != nil {
		t.Fatal(err)
	}

	data, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}

	archive[Path(release.RPM)] = &fstest.MapFile{Data: data}
	kept := 0
	for _, part := range r.Parts {
		kept += len(part.Bytes)
	}

	return kept
}

func TestProgramsAreCutOutOfFrames(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	first, second := make([]byte, 300_000), make([]byte, 100_000)
	random.Read(first[:150_000]) // zeros follow, which a probe finds anywhere
	random.Read(first[280_000:])
	random.Read(second)

	// With the second, a frame begins within the first probe.
	for _, headerSize := range []int{10, 65_500} {
		var pkg bytes.Buffer
		w, _ := gzip.NewWriterLevel(&pkg, gzip.NoCompression)
		w.Write(slices.Concat(bytes.Repeat([]byte("h"), headerSize), first, []byte("between"), second))
		w.Close()

		archive := fstest.MapFS{"bin/a": {Data: first}, "bin/b": {Data: second}}
		if kept := addRecipe(t, archive, pkg.Bytes(), "bin/a", "bin/b"); kept > headerSize+1000 {
			t.Errorf("the recipe holds %d bytes, want little more than %d", kept, headerSize)
		}

		var got bytes.Buffer
		if err := Assemble(&got, archive, release.RPM); err != nil || !bytes.Equal(got.Bytes(), pkg.Bytes()) {
			t.Errorf("got %d bytes and %v, want the package of %d", got.Len(), err, pkg.Len())
		}

		archive["bin/b"].Data = first
		if err := Assemble(&got, archive, release.RPM); err == nil {
			t.Error("a package was made from another program")
		}
	}
}

func FuzzRoundTrip(f *testing.F) {
	program := bytes.Repeat([]byte("program"), 100)
	f.Add(slices.Concat([]byte("head"), program, []byte("tail")), program)
	f.Add([]byte("none of it"), program)
	f.Fuzz(func(t *testing.T, pkg, program []byte) {
		archive := fstest.MapFS{"bin/a": {Data: program}}
		addRecipe(t, archive, pkg, "bin/a")

		var got bytes.Buffer
		if err := Assemble(&got, archive, release.RPM); err != nil || !bytes.Equal(got.Bytes(), pkg) {
			t.Errorf("got %q and %v, want %q", got.Bytes(), err, pkg)
		}
	})
}
