package images

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

func TestImportedFilesNameNothingAndKnowTheirOwner(t *testing.T) {
	fx := sharedFixture(t)
	ctx, s := t.Context(), fx.service

	// To Load, this archive would name an image.
	img, err := testImage(t.Name())
	noError(t, err)
	archive, err := io.ReadAll(dockerArchive("smuggled:1", img))
	noError(t, err)

	var ids []string
	for _, owner := range []string{"shop", "blog"} {
		id, err := s.ImportFiles(ctx, bytes.NewReader(archive), owner, "")
		noError(t, err)
		noError(t, s.CollectGarbage(ctx))

		stored, err := s.DescribeImage(ctx, id)
		noError(t, err)
		if !slices.Equal(stored.MadeFor, []string{owner}) || stored.Manifests[0].Platform != nil || slices.Contains(ids, id) {
			t.Errorf("got %+v, want an image of %s alone, for any platform", stored, owner)
		}
		ids = append(ids, id)
	}

	if _, err := s.DescribeImage(ctx, "smuggled:1"); !errdefs.IsNotFound(err) {
		t.Errorf("got %v for the name in the archive, want NotFound", err)
	}
}

// newFilesLayer returns an archive of empty files. A name may end in a slash, or have "->" and a link's target.
func newFilesLayer(t *testing.T, names ...string) io.Reader {
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	for _, name := range names {
		header := &tar.Header{Name: name}
		if link, target, isLink := strings.Cut(name, "->"); isLink {
			header = &tar.Header{Typeflag: tar.TypeSymlink, Name: link, Linkname: target}
		}
		noError(t, w.WriteHeader(header))
	}

	noError(t, w.Close())
	return &layer
}

func TestAnImportBuildsOnWhatTheNodeHasSeen(t *testing.T) {
	ctx, s := t.Context(), sharedFixture(t).service
	list := func(id string) string {
		entries, err := s.ListFiles(ctx, id, "shop")
		if errdefs.IsNotFound(err) {
			return "none"
		}
		noError(t, err)

		var names []string
		for _, e := range entries {
			names = append(names, e.Path)
		}
		return strings.Join(names, " ")
	}

	first, err := s.ImportFiles(ctx, newFilesLayer(t, "x/", "x/a", "x/d/", "x/d/b", "x/link->d"), "shop", "")
	noError(t, err)
	if _, err := s.ImportFiles(ctx, newFilesLayer(t), "blog", first); !errdefs.IsInvalidArgument(err) {
		t.Errorf("on another stack's image: got %v, want InvalidArgument", err)
	}

	for layer, want := range map[string]string{
		"x/c x/.wh.d":    "x x/a x/c x/link",
		"x/d":            "x x/a x/d x/link",
		"x/link/b":       "none",
		"x/d/../a":       "none",
		"x/.wh..wh..opq": "none",
	} {
		id, err := s.ImportFiles(ctx, newFilesLayer(t, strings.Fields(layer)...), "shop", first)
		noError(t, err)
		noError(t, s.CollectGarbage(ctx))
		if got := list(id); got != want {
			t.Errorf("with the layer %s: got %q, want %q", layer, got, want)
		}
	}

	id := first
	for i := range maxFileLayers - 1 {
		id, err = s.ImportFiles(ctx, newFilesLayer(t, fmt.Sprint("x/new", i)), "shop", id)
		noError(t, err)
	}
	if got, want := list(id), list(first); got != want {
		t.Errorf("at the limit of layers: got %q, want the first layer's %q", got, want)
	}
}

func TestFilesThatBreakOffLeaveNothing(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)

	broken := io.MultiReader(bytes.NewReader(make([]byte, 3<<20)), iotest.ErrReader(errors.New("broke off")))
	if _, err := fx.service.ImportFiles(t.Context(), broken, "shop", ""); !errdefs.IsInvalidArgument(err) {
		t.Errorf("got %v, want InvalidArgument", err)
	}
}

func TestFetchBaseTakesNothingFromTheHost(t *testing.T) {
	fx := sharedFixture(t)
	blobs := map[string][]byte{}
	add := func(mediaType string, v any) ocispec.Descriptor {
		data, _ := json.Marshal(v)
		d := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(data), Size: int64(len(data))}
		blobs[d.Digest.String()] = data
		return d
	}
	indexOf := func(d ocispec.Descriptor) ocispec.Descriptor {
		d.Platform = new(platforms.DefaultSpec())
		other := ocispec.Descriptor{Digest: digest.FromString("other"), Platform: &ocispec.Platform{OS: "windows"}}
		return add(ocispec.MediaTypeImageIndex, ocispec.Index{Manifests: []ocispec.Descriptor{other, d}})
	}

	// The registry knows the digest of the host's image, and not its content.
	hosts := fx.loadToKeep(t, "hosts:1").Root
	config := add(ocispec.MediaTypeImageConfig, ocispec.Image{Author: "registry"})
	served := add(ocispec.MediaTypeImageManifest, ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2},
		Config:    config,
	})
	tags := map[string]ocispec.Descriptor{"served": indexOf(served), "root": hosts, "child": indexOf(hosts)}

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := r.URL.Path[strings.LastIndex(r.URL.Path, "/")+1:]
		if d, ok := tags[name]; ok {
			w.Header().Set("Content-Type", d.MediaType)
			w.Header().Set("Content-Length", fmt.Sprint(d.Size))
			w.Header().Set("Docker-Content-Digest", d.Digest.String())
		} else if blobs[name] == nil {
			w.WriteHeader(http.StatusNotFound)
		}
		_, _ = w.Write(blobs[name])
	}))
	defer server.Close()

	for tag := range tags {
		ref := server.Listener.Addr().String() + "/base:" + tag
		got, text, err := fx.service.FetchBase(t.Context(), ref, platforms.DefaultSpec(), nil)
		isServed := got == served.Digest && bytes.Equal(text, blobs[config.Digest.String()])
		if want := tag == "served"; isServed != want || (err == nil) != want {
			t.Errorf("%s: got %s, %s and %v; want success: %t", tag, got, text, err, want)
		}
	}
}
