package setup

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"testing"
	"testing/fstest"
	"time"

	"github.com/klauspost/compress/zstd"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/release/recipe"
)

func TestArchiveHoldsNoLinks(t *testing.T) {
	var file bytes.Buffer
	compressor, err := zstd.NewWriter(&file, zstd.WithEncoderConcurrency(1))
	check(t, err)

	archive := tar.NewWriter(compressor)
	check(t, archive.WriteHeader(&tar.Header{Name: "bin", Typeflag: tar.TypeSymlink, Linkname: ".."}))
	check(t, errors.Join(archive.Close(), compressor.Close()))

	wantError(t, unpackArchive(&file, t.TempDir()), "does not belong")
}

func TestPackageIsMadeFromArchive(t *testing.T) {
	m := newFakeMachine(t)
	m.write("/etc/debian_version", "")
	m.write("/usr/bin/shoald", "1")
	m.running.Store("1")
	r := Request{Version: "2.0", Timeout: time.Minute}

	wantError(t, m.Install(t.Context(), r, bytes.NewReader(newArchive(t, "2.0"))), "a directory that has the .deb")
	if got := m.running.Load(); got != "1" {
		t.Errorf("%q is running after an archive without a recipe, want 1", got)
	}

	// A fake package is the daemon that it installs.
	sum := sha256.Sum256([]byte("2.0"))
	data, err := json.Marshal(recipe.Recipe{
		Parts:  []recipe.Part{{Bytes: []byte("2."), File: "bin/shoald", Offset: 2, Size: 1}},
		SHA256: sum[:],
	})
	check(t, err)

	var file bytes.Buffer
	compressor, err := zstd.NewWriter(&file, zstd.WithEncoderConcurrency(1))
	check(t, err)

	archive := tar.NewWriter(compressor)
	check(t, archive.AddFS(fstest.MapFS{
		"bin/shoald":             {Data: []byte("2.0"), Mode: 0o755},
		recipe.Path(release.Deb): {Data: data, Mode: 0o644},
	}))
	check(t, errors.Join(archive.Close(), compressor.Close()))

	check(t, m.Install(t.Context(), r, &file))
	if got := m.running.Load(); got != "2.0" || m.exists("/usr/local") || m.exists("/usr/.shoal-incoming") {
		t.Errorf("%q is running, or files are left, after %q", got, m.commands)
	}
}
