package images

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
)

// brokenImage is an image with an invalid digest in one place.
type brokenImage struct {
	index string
	blobs map[digest.Digest]string
}

func newBrokenImage(place, invalid string) brokenImage {
	img := brokenImage{blobs: map[digest.Digest]string{}}
	store := func(at, text string) string {
		d := digest.FromString(text)
		img.blobs[d] = text
		if at == place {
			return invalid
		}
		return d.String()
	}
	describe := func(at, mediaType, text string) string {
		return fmt.Sprintf(`{"mediaType":%q,"size":%d,"digest":%q}`, mediaType, len(text), store(at, text))
	}

	emptyTar := strings.Repeat("\x00", 1024)
	config := fmt.Sprintf(`{"os":"linux","architecture":%q,"rootfs":{"type":"layers","diff_ids":[%q]}}`,
		runtime.GOARCH, store("diff ID", emptyTar))
	manifest := fmt.Sprintf(`{"schemaVersion":2,"config":%s,"layers":[%s]}`,
		describe("config", ocispec.MediaTypeImageConfig, config),
		describe("layer", ocispec.MediaTypeImageLayer, emptyTar))
	img.index = fmt.Sprintf(`{"schemaVersion":2,"manifests":[%s]}`,
		describe("manifest", ocispec.MediaTypeImageManifest, manifest))
	return img
}

// ServeHTTP makes img a registry, which answers with the index for whatever it does not know.
func (img brokenImage) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, isBlob := img.blobs[digest.Digest(path.Base(r.URL.Path))]
	if !isBlob {
		body = img.index
		w.Header().Set("Content-Type", ocispec.MediaTypeImageIndex)
	}
	http.ServeContent(w, r, "", time.Time{}, strings.NewReader(body))
}

func (img brokenImage) archive(t *testing.T) io.Reader {
	t.Helper()
	files := map[string]string{"oci-layout": `{"imageLayoutVersion":"1.0.0"}`, "index.json": img.index}
	for d, text := range img.blobs {
		files["blobs/sha256/"+d.Encoded()] = text
	}

	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for name, text := range files {
		if err := tarFile(w, name, 0o644, []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return &out
}

// The methods of a digest panic if it is invalid, so every way in which an image arrives must check first.
func TestInvalidDigestsAreRefused(t *testing.T) {
	s := sharedFixture(t).service
	ways := []struct {
		name   string
		places []string // those that it reads
		try    func(ref string, archive io.Reader) error
	}{
		{"lookup", []string{"manifest", "config"}, func(ref string, _ io.Reader) error {
			_, err := s.DeclaredVolumes(t.Context(), ref, nil)
			return err
		}},
		{"base", []string{"manifest", "config", "layer"}, func(ref string, _ io.Reader) error {
			_, _, err := s.FetchBase(t.Context(), ref, platforms.DefaultSpec(), nil)
			return err
		}},
		{"pull", []string{"manifest", "config", "layer", "diff ID"}, func(ref string, _ io.Reader) error {
			return s.Pull(t.Context(), ref, engine.PullOptions{}, nil)
		}},
		{"load", []string{"manifest", "config", "layer"}, func(_ string, archive io.Reader) error {
			_, err := s.Load(t.Context(), archive)
			return err
		}},
	}

	for _, way := range ways {
		for _, place := range way.places {
			t.Run(way.name+"/"+place, func(t *testing.T) {
				for _, invalid := range []string{"nonsense", "sha256:00", "md5:" + strings.Repeat("0", 32), ""} {
					img := newBrokenImage(place, invalid)
					server := httptest.NewServer(img)
					t.Cleanup(server.Close)

					err := way.try(server.Listener.Addr().String()+"/broken:1", img.archive(t))
					if err == nil || !strings.Contains(err.Error(), invalid) {
						t.Errorf("digest %q: %v; want an error that names it", invalid, err)
					}
				}
			})
		}
	}
}

// A pull also reports the layers that containerd filters out, which checkChildren never sees.
func TestLayerIDTakesAnyDigest(t *testing.T) {
	for d, want := range map[digest.Digest]string{
		digest.FromString(""): "e3b0c44298fc",
		"sha256:00":           "00",
		"nonsense":            "",
	} {
		if got := layerID(d); got != want {
			t.Errorf("layerID(%q) = %q, want %q", d, got, want)
		}
	}
}
