package e2e

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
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
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/images"
)

// CountingAddr is on each host's own loopback, where a registry needs no TLS.
const CountingAddr = "127.0.0.1:5001"

// CountingRegistry wants a login, and counts the bytes of each blob that it sends.
type CountingRegistry struct {
	Lab    *TestLab
	Dir    string // has a file for each digest, and a link for each repository
	IsDown atomic.Bool

	Mu   sync.Mutex
	Sent map[string]int64
	Hook func(r *http.Request, node int) // called before each response
}

// CountedImage is an image of a CountingRegistry.
type CountedImage struct {
	Ref, Pinned   string
	Layers, Blobs []string
	Size          int64
}

// ListenOn serves the registry inside the namespace of host n, until the test ends.
func (c *CountingRegistry) ListenOn(n int) {
	var listener net.Listener
	c.Lab.Check(lab.Within("/run/netns/"+c.Lab.Host(n).Namespace, func() (err error) {
		listener, err = net.Listen("tcp", CountingAddr)
		return err
	}))

	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { c.Serve(w, r, n) })}
	go func() { _ = server.Serve(listener) }()
	c.Lab.T.Cleanup(func() { server.Close() })
}

// Serve answers a request that the given node has sent.
func (c *CountingRegistry) Serve(w http.ResponseWriter, r *http.Request, node int) {
	if c.IsDown.Load() {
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

	c.Mu.Lock()
	hook := c.Hook
	c.Mu.Unlock()
	if hook != nil {
		hook(r, node)
	}

	blob := parts[4]
	if blob == "1" {
		blob, _ = os.Readlink(filepath.Join(c.Dir, parts[2]))
	}

	f, err := os.Open(filepath.Join(c.Dir, path.Base(blob)))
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
	registry *CountingRegistry
	blob     string
}

// Write counts the bytes as sent for the blob.
func (w countingWriter) Write(p []byte) (int, error) {
	w.registry.Mu.Lock()
	w.registry.Sent[w.blob] += int64(len(p))
	w.registry.Mu.Unlock()
	return w.ResponseWriter.Write(p)
}

// Add adds the image repository:1, which is busybox and a layer for each size. None is compressed.
func (c *CountingRegistry) Add(repository string, sizes ...int64) (img CountedImage) {
	store := func(mediaType string, write func(io.Writer) error) ocispec.Descriptor {
		d := c.store(write)
		d.MediaType = mediaType
		img.Blobs = append(img.Blobs, d.Digest.String())
		img.Size += d.Size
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
		img.Layers = append(img.Layers, layer.Digest.String())
	}

	manifest := storeJSON(ocispec.MediaTypeImageManifest, ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2},
		MediaType: ocispec.MediaTypeImageManifest,
		Config:    storeJSON(ocispec.MediaTypeImageConfig, config),
		Layers:    layers,
	})
	c.Lab.Check(os.Symlink(manifest.Digest.String(), filepath.Join(c.Dir, repository)))

	c.Mu.Lock()
	defer c.Mu.Unlock()

	clear(c.Sent)
	img.Ref = CountingAddr + "/" + repository + ":1"
	img.Pinned = img.Ref + "@" + manifest.Digest.String()
	return img
}

func (c *CountingRegistry) store(write func(io.Writer) error) ocispec.Descriptor {
	f, err := os.CreateTemp(c.Dir, "")
	c.Lab.Check(err)
	defer f.Close()

	hash := digest.Canonical.Digester()
	c.Lab.Check(write(io.MultiWriter(f, hash.Hash())))
	size, err := f.Seek(0, io.SeekCurrent)
	c.Lab.Check(err)

	c.Lab.Check(os.Rename(f.Name(), filepath.Join(c.Dir, hash.Digest().String())))
	return ocispec.Descriptor{Digest: hash.Digest(), Size: size}
}

func (c *CountingRegistry) writeBusybox(w io.Writer) error {
	dir := c.Lab.Images
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(c.Lab.Root, dir)
	}

	all, err := images.Read(dir)
	c.Lab.Check(err)
	for _, image := range all {
		if !strings.HasPrefix(image.Name, "busybox") {
			continue
		}

		layers, err := image.Image.Layers()
		c.Lab.Check(err)
		r, err := layers[0].Uncompressed()
		c.Lab.Check(err)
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

// ListenIn returns a TCP listener inside a network namespace.
func (tl *TestLab) ListenIn(namespace, addr string) (listener net.Listener) {
	tl.Check(lab.Within("/run/netns/"+namespace, func() (err error) {
		listener, err = net.Listen("tcp", addr)
		return err
	}))
	return listener
}

// ReloadWith changes a setting in the daemon.json of host n, and waits until the daemon has reloaded it.
func (tl *TestLab) ReloadWith(n int, key string, value any) {
	countReloads := func() int {
		log, err := os.ReadFile(tl.Host(n).Log)
		tl.Check(err)
		return strings.Count(string(log), "configuration reloaded")
	}

	var settings map[string]any
	data, err := os.ReadFile(tl.Host(n).Config)
	tl.Check(errors.Join(err, json.Unmarshal(data, &settings)))
	settings[key] = value
	data, err = json.Marshal(settings)
	tl.Check(errors.Join(err, os.WriteFile(tl.Host(n).Config, data, 0o644)))

	before := countReloads()
	pid, err := tl.DaemonPID(n)
	tl.Check(err)
	tl.Check(syscall.Kill(pid, syscall.SIGHUP))
	tl.WaitFor(time.Minute, "the daemon has reloaded", func(context.Context) error {
		if countReloads() == before {
			return errors.New("its log does not say so")
		}
		return nil
	})
}

// SharingLab is a swarm with one manager, and a registry that the test controls.
type SharingLab struct {
	*TestLab
	Registry *CountingRegistry
}

// NewSharingLab returns a swarm whose nodes each reach a registry that counts what they pull.
func NewSharingLab(t *testing.T, nodes int) *SharingLab {
	s := &SharingLab{TestLab: NewLab(t, nodes)}
	s.CreateSwarm(nodes, 1)

	s.Registry = &CountingRegistry{Lab: s.TestLab, Dir: t.TempDir(), Sent: map[string]int64{}}
	for n := 1; n <= nodes; n++ {
		s.Registry.ListenOn(n)
	}

	s.CLI(1, "login", "-u", "ada", "-p", "secret", CountingAddr)
	return s
}
