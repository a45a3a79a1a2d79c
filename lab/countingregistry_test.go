package lab_test

import (
	"archive/tar"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/images"
)

// countingAddr is on each host's own loopback, where a registry needs no TLS.
const countingAddr = "127.0.0.1:5001"

// countingRegistry wants a login, and counts the bytes of each blob that it sends.
type countingRegistry struct {
	lab    *testLab
	dir    string // has a file for each digest, and a link for each repository
	isDown atomic.Bool

	mu   sync.Mutex
	sent map[string]int64
	hook func(r *http.Request, node int) // called before each response
}

// countedImage is an image of a countingRegistry.
type countedImage struct {
	ref, pinned   string
	layers, blobs []string
	size          int64
}

func (c *countingRegistry) listenOn(n int) {
	var listener net.Listener
	c.lab.check(lab.Within("/run/netns/"+c.lab.Host(n).Namespace, func() (err error) {
		listener, err = net.Listen("tcp", countingAddr)
		return err
	}))

	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { c.serve(w, r, n) })}
	go func() { _ = server.Serve(listener) }()
	c.lab.t.Cleanup(func() { server.Close() })
}

func (c *countingRegistry) setHook(hook func(r *http.Request, node int)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hook = hook
}

func (c *countingRegistry) serve(w http.ResponseWriter, r *http.Request, node int) {
	if c.isDown.Load() {
		panic(http.ErrAbortHandler)
	}
	if _, password, _ := r.BasicAuth(); password != "secret" {
		w.Header().Set("WWW-Authenticate", `Basic realm="lab"`)
		w.WriteHeader(http.StatusUnauthorized)
		return
	}

	parts := strings.Split(r.URL.Path, "/") // /v2/REPOSITORY/KIND/NAME
	if len(parts) != 5 {
		return
	}

	c.mu.Lock()
	hook := c.hook
	c.mu.Unlock()
	if hook != nil {
		hook(r, node)
	}

	blob := parts[4]
	if blob == "1" {
		blob, _ = os.Readlink(filepath.Join(c.dir, parts[2]))
	}

	f, err := os.Open(filepath.Join(c.dir, path.Base(blob)))
	if err != nil || r.Context().Err() != nil {
		http.NotFound(w, r)
		return
	}
	defer f.Close()

	if parts[3] == "manifests" {
		w.Header().Set("Content-Type", ocispec.MediaTypeImageManifest)
	}
	w.Header().Set("Docker-Content-Digest", blob)
	http.ServeContent(countingWriter{w, c, blob}, r, "", time.Time{}, f)
}

type countingWriter struct {
	http.ResponseWriter
	registry *countingRegistry
	blob     string
}

func (w countingWriter) Write(p []byte) (int, error) {
	w.registry.mu.Lock()
	w.registry.sent[w.blob] += int64(len(p))
	w.registry.mu.Unlock()
	return w.ResponseWriter.Write(p)
}

// served returns the bytes of an image's blobs that were sent since it was added.
func (c *countingRegistry) served(img countedImage) (sum int64) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, blob := range img.blobs {
		sum += c.sent[blob]
	}
	return sum
}

// add adds the image repository:1, which is busybox and a layer for each size. None is compressed.
func (c *countingRegistry) add(repository string, sizes ...int64) (img countedImage) {
	store := func(mediaType string, write func(io.Writer) error) ocispec.Descriptor {
		d := c.store(write)
		d.MediaType = mediaType
		img.blobs = append(img.blobs, d.Digest.String())
		img.size += d.Size
		return d
	}
	storeJSON := func(mediaType string, v any) ocispec.Descriptor {
		return store(mediaType, func(w io.Writer) error { return json.NewEncoder(w).Encode(v) })
	}

	layers := []ocispec.Descriptor{store(ocispec.MediaTypeImageLayer, c.writeBusybox)}
	for i, size := range sizes {
		write := func(w io.Writer) error { return writeTar(w, fmt.Sprint(repository, i), size) }
		layers = append(layers, store(ocispec.MediaTypeImageLayer, write))
	}

	config := ocispec.Image{Platform: ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH}}
	config.RootFS.Type = "layers"
	for _, layer := range layers {
		config.RootFS.DiffIDs = append(config.RootFS.DiffIDs, layer.Digest)
		img.layers = append(img.layers, layer.Digest.String())
	}

	manifest := storeJSON(ocispec.MediaTypeImageManifest, ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2},
		MediaType: ocispec.MediaTypeImageManifest,
		Config:    storeJSON(ocispec.MediaTypeImageConfig, config),
		Layers:    layers,
	})
	c.lab.check(os.Symlink(manifest.Digest.String(), filepath.Join(c.dir, repository)))

	c.mu.Lock()
	defer c.mu.Unlock()

	clear(c.sent)
	img.ref = countingAddr + "/" + repository + ":1"
	img.pinned = img.ref + "@" + manifest.Digest.String()
	return img
}

func (c *countingRegistry) store(write func(io.Writer) error) ocispec.Descriptor {
	f, err := os.CreateTemp(c.dir, "")
	c.lab.check(err)
	defer f.Close()

	hash := digest.Canonical.Digester()
	c.lab.check(write(io.MultiWriter(f, hash.Hash())))
	size, err := f.Seek(0, io.SeekCurrent)
	c.lab.check(err)

	c.lab.check(os.Rename(f.Name(), filepath.Join(c.dir, hash.Digest().String())))
	return ocispec.Descriptor{Digest: hash.Digest(), Size: size}
}

func (c *countingRegistry) writeBusybox(w io.Writer) error {
	dir := c.lab.Images
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(c.lab.Root, dir)
	}

	all, err := images.Read(dir)
	c.lab.check(err)
	for _, image := range all {
		if !strings.HasPrefix(image.Name, "busybox") {
			continue
		}

		layers, err := image.Image.Layers()
		c.lab.check(err)
		r, err := layers[0].Uncompressed()
		c.lab.check(err)
		defer r.Close()

		_, err = io.Copy(w, r)
		return err
	}

	return fmt.Errorf("%s has no busybox", dir)
}

// writeTar writes an archive of one file of zeros, whose size is in whole MiB.
func writeTar(w io.Writer, name string, size int64) error {
	archive := tar.NewWriter(w)
	err := archive.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: size})
	for block := make([]byte, 1<<20); err == nil && size > 0; size -= 1 << 20 {
		_, err = archive.Write(block)
	}
	if err != nil {
		return err
	}

	return archive.Close()
}
