package lab_test

import (
	"archive/tar"
	"context"
	"crypto/rand"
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
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/images"
)

// sharingLab is a swarm with one manager, and a registry that the test controls.
type sharingLab struct {
	*testLab
	registry *countingRegistry
}

func newSharingLab(t *testing.T, nodes int) *sharingLab {
	s := &sharingLab{testLab: newTestLab(t, nodes)}
	s.createSwarm(nodes, 1)

	s.registry = &countingRegistry{lab: s.testLab, dir: t.TempDir(), sent: map[string]int64{}}
	for n := 1; n <= nodes; n++ {
		s.registry.listenOn(n)
	}

	s.shoal(1, "login", "-u", "ada", "-p", "secret", countingAddr)
	return s
}

func (s *sharingLab) on(n int, args ...string) string {
	out, err := s.Command(s.t.Context(), n, args...).CombinedOutput()
	if err != nil {
		s.t.Fatalf("on node%d, %v: %v: %s", n, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// switchOn starts a host that was killed. Its network namespace is new, so the registry must listen again.
func (s *sharingLab) switchOn(n int) {
	s.check(s.Start(s.t.Context(), n))
	s.registry.listenOn(n)
	s.waitNodeStatus(1, n, "Ready", time.Minute)
}

func (s *sharingLab) create(name, image string, options ...string) {
	args := append([]string{"service", "create", "--detach", "--stop-signal", "KILL", "--name", name}, options...)
	s.shoal(1, append(args, image, "/bin/sleep", "3600")...)
}

// moveTo moves a service's task between two hosts, and waits until it runs.
func (s *sharingLab) moveTo(service string, from, to int) {
	s.shoal(1, "service", "update", "--detach", service,
		"--constraint-rm", "node.hostname=="+s.Host(from).Name, "--constraint-add", "node.hostname=="+s.Host(to).Name)
	s.waitRunning(1, service, 1, time.Minute, from)
}

func (s *sharingLab) waitTaskError(service, state, text string) {
	s.waitFor(time.Minute, fmt.Sprintf("a task of %s is %s for %q", service, state, text), func(context.Context) error {
		out, err := s.tryShoal(1, "service", "ps", "--no-trunc", "--format", "{{.CurrentState}} {{.Error}}", service)
		for line := range strings.Lines(out) {
			if strings.HasPrefix(line, state) && strings.Contains(line, text) {
				s.t.Log(line)
				return nil
			}
		}
		return fmt.Errorf("%s %v", out, err)
	})
}

// build builds busybox with a file of random bytes on the first host, and returns the image's digest.
func (s *sharingLab) build(tag string, size int) string {
	dir, data := s.t.TempDir(), make([]byte, size)
	rand.Read(data)
	s.check(os.WriteFile(filepath.Join(dir, "data"), data, 0o644))
	s.check(os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte("FROM busybox\nCOPY data /\n"), 0o644))
	return s.shoal(1, "build", "-q", "-t", tag, dir)
}

func (s *sharingLab) blobFile(n int, blob string) string {
	stores, _ := filepath.Glob(filepath.Join(s.Host(n).Data, "*", "*", "io.containerd.content.v1.content"))
	more, _ := filepath.Glob(filepath.Join(s.Host(n).Data, "*", "io.containerd.content.v1.content"))
	if stores = append(stores, more...); len(stores) != 1 {
		s.t.Fatalf("node%d has the content stores %v", n, stores)
	}
	return filepath.Join(stores[0], "blobs", strings.Replace(blob, ":", "/", 1))
}

func (s *sharingLab) hasBlob(n int, blob string) bool {
	_, err := os.Stat(s.blobFile(n, blob))
	return err == nil
}

// topLayer returns the digest of the last layer of an image on host n.
func (s *sharingLab) topLayer(n int, image string) string {
	text, err := os.ReadFile(s.blobFile(n, image))
	s.check(err)

	var m struct{ Manifests, Layers []ocispec.Descriptor }
	s.check(json.Unmarshal(text, &m))
	if len(m.Manifests) > 0 {
		return s.topLayer(n, m.Manifests[0].Digest.String())
	}
	return m.Layers[len(m.Layers)-1].Digest.String()
}

// nodeIDs returns the node IDs of hosts as a JSON array.
func (s *sharingLab) nodeIDs(hosts ...int) string {
	var ids []string
	for _, n := range hosts {
		ids = append(ids, `"`+s.shoal(n, "info", "--format", "{{.Swarm.NodeID}}")+`"`)
	}
	return "[" + strings.Join(ids, ",") + "]"
}

func (s *sharingLab) dialerOf(n int) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		return lab.Dial(ctx, s.Host(n).Namespace, "tcp", addr)
	}
}

// countBytes returns what a host has received ("rx") or sent ("tx").
func (s *sharingLab) countBytes(n int, direction string) int64 {
	var links []struct {
		Stats64 map[string]struct{ Bytes int64 }
	}
	s.check(json.Unmarshal([]byte(s.on(n, "ip", "-json", "-stats", "link", "show", "eth0")), &links))
	return links[0].Stats64[direction].Bytes
}

func digestOf(data []byte) string { return digest.FromBytes(data).String() }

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
