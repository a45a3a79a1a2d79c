package images

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"log"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	ctdlog "github.com/containerd/log"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	ggcr "github.com/google/go-containerregistry/pkg/v1/types"

	"shoal.dev/shoal/internal/engine/containerd/inprocess"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/test/need"
)

// fixture is the containerd, image service and registry that the tests share.
type fixture struct {
	service  *Service
	registry string // host:port

	once     sync.Once
	err      error // from start
	cleanups []func()
}

var shared fixture

func TestMain(m *testing.M) {
	m.Run()

	for _, cleanup := range slices.Backward(shared.cleanups) {
		cleanup()
	}
}

// sharedFixture returns the fixture and starts it on first use.
func sharedFixture(t *testing.T) *fixture {
	t.Helper()
	need.Root(t)

	shared.once.Do(func() { shared.err = shared.start() })
	if shared.err != nil {
		t.Fatal(shared.err)
	}

	return &shared
}

// start starts containerd and a registry, and loads the image base:test.
func (fx *fixture) start() error {
	dir, err := os.MkdirTemp("/tmp", "shoalt-i-") // short enough for socket paths
	if err != nil {
		return err
	}
	fx.cleanups = append(fx.cleanups, func() { os.RemoveAll(dir) })

	ctx := context.Background()
	ctdlog.L.Logger.SetOutput(io.Discard)
	server, client, err := inprocess.Start(ctx, filepath.Join(dir, "root"), filepath.Join(dir, "st"), Snapshotter)
	if err != nil {
		return err
	}

	srv := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	fx.registry = srv.Listener.Addr().String()
	fx.cleanups = append(fx.cleanups, server.Stop, srv.Close)

	fx.service, err = New(Config{
		Client:    client,
		Transact:  server.Transact,
		Namespace: "shoalt-images",
		Ledger:    ledger.New(),
		Log:       slog.Default(),
	})
	if err != nil {
		return err
	}

	fx.service.registries.backoff = time.Millisecond

	img, err := testImage("local")
	if err != nil {
		return err
	}

	_, err = fx.service.Load(ctx, dockerArchive("base:test", img))
	return err
}

// testImage builds an image of two layers: one that all test images share, and one that depends on mark.
func testImage(mark string) (v1.Image, error) {
	img := mutate.ConfigMediaType(mutate.MediaType(empty.Image, ggcr.OCIManifestSchema1), ggcr.OCIConfigJSON)
	img, err := mutate.ConfigFile(img,
		&v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"}})
	if err != nil {
		return nil, err
	}

	base, baseErr := tarLayer(func(w *tar.Writer) error { return tarFile(w, "base", 0o644, make([]byte, 1<<20)) })
	top, topErr := tarLayer(func(w *tar.Writer) error { return tarFile(w, "mark", 0o644, []byte(mark)) })
	if err := errors.Join(baseErr, topErr); err != nil {
		return nil, err
	}

	return mutate.AppendLayers(img, base, top)
}

// poll reports whether done returns true within limit.
func poll(limit time.Duration, done func() bool) bool {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	end := time.NewTimer(limit)
	defer end.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-end.C:
			return false
		}
	}

	return true
}

func tarFile(w *tar.Writer, path string, mode int64, b []byte) error {
	if err := w.WriteHeader(&tar.Header{
		Name:     path,
		Typeflag: tar.TypeReg,
		Mode:     mode,
		Size:     int64(len(b)),
	}); err != nil {
		return err
	}

	_, err := w.Write(b)
	return err
}

func tarLayer(fill func(*tar.Writer) error) (v1.Layer, error) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	if err := errors.Join(fill(w), w.Close()); err != nil {
		return nil, err
	}
	return tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(b.Bytes())), nil
	},
		tarball.WithMediaType(ggcr.OCILayer))
}

func dockerArchive(ref string, img v1.Image) io.Reader {
	r, w := io.Pipe()
	go func() {
		n, err := name.ParseReference(ref)
		if err == nil {
			err = tarball.Write(n, img, w)
		}

		w.CloseWithError(err)
	}()
	return r
}

// push uploads an image to the fixture's registry and returns its reference.
func (fx *fixture) push(t *testing.T, repo string, img v1.Image) string {
	t.Helper()
	ref, err := name.ParseReference(fx.registry+"/"+repo, name.Insecure)
	if err != nil {
		t.Fatal(err)
	}

	if err := remote.Write(ref, img); err != nil {
		t.Fatal(err)
	}

	return fx.registry + "/" + repo
}
