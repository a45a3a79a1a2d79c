package lab

import (
	"context"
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
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"shoal.dev/shoal/lab/images"
)

// repositoryNames returns the names under which the registry serves an image: its own, and the one used to pull it
// through a docker.io mirror.
func repositoryNames(image string) []string { return []string{image, "library/" + image} }

// ServeRegistry serves the OCI layouts in dir over plain HTTP until ctx is canceled. Pushed images are kept only in
// memory.
func ServeRegistry(ctx context.Context, addr, dir string) error {
	all, err := images.Read(dir)
	if err != nil {
		return err
	}

	quiet := log.New(io.Discard, "", 0)
	h := registry.New(registry.Logger(quiet))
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

	l, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}

	srv := &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second}
	served := make(chan error, 1)
	go func() { served <- srv.Serve(l) }()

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
