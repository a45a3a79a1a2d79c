package gate

import (
	"archive/tar"
	"bytes"
	"io"
	"strings"
	"testing"
)

func newArchive(t *testing.T, h *tar.Header) io.Reader {
	var archive bytes.Buffer
	if err := tar.NewWriter(&archive).WriteHeader(h); err != nil {
		t.Fatal(err)
	}
	return &archive
}

func TestAnOperatorCopiesOnlyPlainFiles(t *testing.T) {
	var copied bytes.Buffer
	attributes := map[string]string{"SCHILY.xattr.trusted.note": "y"}
	sent := newArchive(t, &tar.Header{Name: "f", Mode: 0o4755, PAXRecords: attributes})
	if err := copyPlainFiles(&copied, sent); err != nil {
		t.Fatal(err)
	}

	h, err := tar.NewReader(&copied).Next()
	if err != nil || h.Name != "./f" || h.Mode != 0o755 || len(h.PAXRecords) > 0 {
		t.Errorf("got %+v and %v, want ./f with the mode 0755 and no attributes", h, err)
	}

	for want, archive := range map[string]io.Reader{
		"requires the admin role": newArchive(t, &tar.Header{Name: "disk", Typeflag: tar.TypeBlock}),
		"uncompressed":            strings.NewReader("\x1f\x8b\x08"),
	} {
		if err := copyPlainFiles(io.Discard, archive); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}
