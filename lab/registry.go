package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"shoal.dev/shoal/lab/images"
)

// repositoryNames returns the names under which the registry serves an image: its own, and the one used to pull it
// through a docker.io mirror.
func repositoryNames(image string) []string { return []string{image, "library/" + image} }

// Software is the directory, below a lab's root, of the images that `make software` builds.
const Software = "bin/software"

// blobStore is what the registry needs of a store of blobs.
type blobStore interface {
	registry.BlobHandler
	registry.BlobStatHandler
	registry.BlobPutHandler
	registry.BlobDeleteHandler
}

// layoutBlobs serves the layers of OCI layouts from their files, so that an image costs nothing until it is pulled.
type layoutBlobs struct {
	blobStore // all other blobs
	layers    map[v1.Hash]v1.Layer
}

func newLayoutBlobs(all []images.Image) (layoutBlobs, error) {
	b := layoutBlobs{registry.NewInMemoryBlobHandler().(blobStore), map[v1.Hash]v1.Layer{}}
	for _, i := range all {
		layers, err := i.Image.Layers()
		if err != nil {
			return b, fmt.Errorf("image %s: %w", i.Name, err)
		}

		for _, layer := range layers {
			digest, err := layer.Digest()
			if err != nil {
				return b, fmt.Errorf("image %s: %w", i.Name, err)
			}

			b.layers[digest] = layer
		}
	}

	return b, nil
}

func (b layoutBlobs) Stat(ctx context.Context, repo string, h v1.Hash) (int64, error) {
	if layer, ok := b.layers[h]; ok {
		return layer.Size()
	}
	return b.blobStore.Stat(ctx, repo, h)
}

func (b layoutBlobs) Get(ctx context.Context, repo string, h v1.Hash) (io.ReadCloser, error) {
	if layer, ok := b.layers[h]; ok {
		return layer.Compressed()
	}
	return b.blobStore.Get(ctx, repo, h)
}

// ServeRegistry serves the OCI layouts in dir, and those of [Software] if they are built, over plain HTTP until ctx
// is canceled. Pushed images are kept only in memory.
func (l *Lab) ServeRegistry(ctx context.Context, addr, dir string) error {
	all, err := images.Read(dir)
	if err != nil {
		return err
	}

	software, err := images.Read(filepath.Join(l.Root, Software))
	if err != nil && !errors.Is(err, images.ErrNone) {
		return err
	}

	all = append(all, software...)
	blobs, err := newLayoutBlobs(all)
	if err != nil {
		return err
	}

	quiet := log.New(io.Discard, "", 0)
	h := registry.New(registry.Logger(quiet), registry.WithBlobHandler(blobs))
	for _, i := range all {
		for _, r := range repositoryNames(i.Name) {
			ref, err := name.ParseReference(addr+"/"+r, name.Insecure)
			if err != nil {
				return err
			}

			// Push directly to the handler, so that all images are present before the registry listens.
			err = remote.Write(ref, i.Image, remote.WithContext(ctx), remote.WithTransport(handlerTransport{h}))
			if err != nil {
				return fmt.Errorf("image %s: %w", r, err)
			}
		}
	}

	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}

	srv := &http.Server{Handler: injectFaults(h), ReadHeaderTimeout: 10 * time.Second}
	served := make(chan error, 1)
	go func() { served <- srv.Serve(listener) }()

	select {
	case err := <-served:
		return err
	case <-ctx.Done():
		return srv.Close()
	}
}

// handlerTransport is an [http.RoundTripper] that calls a handler in process.
type handlerTransport struct{ handler http.Handler }

func (t handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if r.Body == nil {
		r.Body = http.NoBody
	}

	t.handler.ServeHTTP(w, r)
	resp := w.Result()
	resp.Request = r
	return resp, nil
}

// startRegistry runs `bin/lab registry` in the registry's namespace and waits until it responds.
func (l *Lab) startRegistry(ctx context.Context) error {
	program := filepath.Join(l.Root, "bin", "lab")
	dir := l.Images
	if !filepath.IsAbs(dir) {
		dir = filepath.Join(l.Root, dir)
	}

	if _, err := os.Stat(program); err != nil {
		return fmt.Errorf("no registry to start: %w (run make build)", err)
	}

	logFile := filepath.Join(l.Dir(), "registry.log")
	exited, err := l.spawn(RegistryNamespace, logFile, program, "registry", "-listen", Registry, "-images", dir,
		"-authority", "-pidfile", filepath.Join(l.Dir(), "registry.pid"))
	if err != nil {
		return fmt.Errorf("start the registry: %w", err)
	}

	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

	client := HTTPClient(RegistryNamespace, 2*time.Second)
	err = Wait(ctx, "the registry answers", func(ctx context.Context) error {
		select {
		case err := <-exited:
			return GiveUp(fmt.Errorf("process exited: %v", err))
		default:
		}

		return getPage(ctx, client, "http://"+Registry+"/v2/")
	})
	if err != nil {
		return fmt.Errorf("%w\nThe end of %s:\n%s", err, logFile, tail(logFile, 30))
	}

	return nil
}

// WritePIDFile writes the current process's PID to file.
func WritePIDFile(file string) error {
	return os.WriteFile(file, []byte(strconv.Itoa(os.Getpid())+"\n"), 0o644)
}
