package httpapi_test

import (
	"net"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/moby/moby/client"
)

// BenchmarkContainerList measures `ps -a` with 1,000 containers, using Docker's client over a Unix socket.
func BenchmarkContainerList(b *testing.B) {
	const many = 1000
	l, err := net.Listen("unix", filepath.Join(b.TempDir(), "s"))
	if err != nil {
		b.Fatal(err)
	}

	s := &http.Server{Handler: newHandlerWithContainers(b, many), ReadHeaderTimeout: time.Minute}
	go func() { _ = s.Serve(l) }()
	defer s.Close()
	c, err := client.New(client.WithHost("unix://" + l.Addr().String()))
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()

	b.ReportAllocs()
	for b.Loop() {
		r, err := c.ContainerList(b.Context(), client.ContainerListOptions{All: true})
		if err != nil || len(r.Items) != many {
			b.Fatal(len(r.Items), err)
		}
	}
}
