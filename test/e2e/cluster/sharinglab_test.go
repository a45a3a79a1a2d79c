package cluster_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

func on(s *e2e.SharingLab, n int, args ...string) string {
	out, err := s.Command(s.T.Context(), n, args...).CombinedOutput()
	if err != nil {
		s.T.Fatalf("on node%d, %v: %v: %s", n, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// switchOn starts a host that was killed. Its network namespace is new, so the registry must listen again.
func switchOn(s *e2e.SharingLab, n int) {
	s.Check(s.Start(s.T.Context(), n))
	s.Registry.ListenOn(n)
	s.WaitNodeStatus(1, n, "Ready", time.Minute)
}

func create(s *e2e.SharingLab, name, image string, options ...string) {
	args := append([]string{"service", "create", "--detach", "--stop-signal", "KILL", "--name", name}, options...)
	s.CLI(1, append(args, image, "/bin/sleep", "3600")...)
}

// moveTo moves a service's task between two hosts, and waits until it runs.
func moveTo(s *e2e.SharingLab, service string, from, to int) {
	s.CLI(1, "service", "update", "--detach", service,
		"--constraint-rm", "node.hostname=="+s.Host(from).Name, "--constraint-add", "node.hostname=="+s.Host(to).Name)
	s.WaitRunning(1, service, 1, time.Minute, from)
}

func waitTaskError(s *e2e.SharingLab, service, state, text string) {
	s.WaitFor(time.Minute, fmt.Sprintf("a task of %s is %s for %q", service, state, text), func(context.Context) error {
		out, err := s.TryCLI(1, "service", "ps", "--no-trunc", "--format", "{{.CurrentState}} {{.Error}}", service)
		for line := range strings.Lines(out) {
			if strings.HasPrefix(line, state) && strings.Contains(line, text) {
				s.T.Log(line)
				return nil
			}
		}
		return fmt.Errorf("%s %v", out, err)
	})
}

// build builds busybox with a file of random bytes on the first host, and returns the image's digest.
func build(s *e2e.SharingLab, tag string, size int) string {
	dir, data := s.T.TempDir(), make([]byte, size)
	rand.Read(data)
	s.Check(os.WriteFile(filepath.Join(dir, "data"), data, 0o644))
	s.Check(os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte("FROM busybox\nCOPY data /\n"), 0o644))
	return s.CLI(1, "build", "-q", "-t", tag, dir)
}

func blobFile(s *e2e.SharingLab, n int, blob string) string {
	stores, _ := filepath.Glob(filepath.Join(s.Host(n).Data, "*", "*", "io.containerd.content.v1.content"))
	more, _ := filepath.Glob(filepath.Join(s.Host(n).Data, "*", "io.containerd.content.v1.content"))
	if stores = append(stores, more...); len(stores) != 1 {
		s.T.Fatalf("node%d has the content stores %v", n, stores)
	}
	return filepath.Join(stores[0], "blobs", strings.Replace(blob, ":", "/", 1))
}

func hasBlob(s *e2e.SharingLab, n int, blob string) bool {
	_, err := os.Stat(blobFile(s, n, blob))
	return err == nil
}

// topLayer returns the digest of the last layer of an image on host n.
func topLayer(s *e2e.SharingLab, n int, image string) string {
	text, err := os.ReadFile(blobFile(s, n, image))
	s.Check(err)

	var m struct{ Manifests, Layers []ocispec.Descriptor }
	s.Check(json.Unmarshal(text, &m))
	if len(m.Manifests) > 0 {
		return topLayer(s, n, m.Manifests[0].Digest.String())
	}
	return m.Layers[len(m.Layers)-1].Digest.String()
}

// nodeIDs returns the node IDs of hosts as a JSON array.
func nodeIDs(s *e2e.SharingLab, hosts ...int) string {
	var ids []string
	for _, n := range hosts {
		ids = append(ids, `"`+s.CLI(n, "info", "--format", "{{.Swarm.NodeID}}")+`"`)
	}
	return "[" + strings.Join(ids, ",") + "]"
}

func dialerOf(s *e2e.SharingLab, n int) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		return lab.Dial(ctx, s.Host(n).Namespace, "tcp", addr)
	}
}

// countBytes returns what a host has received ("rx") or sent ("tx").
func countBytes(s *e2e.SharingLab, n int, direction string) int64 {
	var links []struct {
		Stats64 map[string]struct{ Bytes int64 }
	}
	s.Check(json.Unmarshal([]byte(on(s, n, "ip", "-json", "-stats", "link", "show", "eth0")), &links))
	return links[0].Stats64[direction].Bytes
}

func digestOf(data []byte) string { return digest.FromBytes(data).String() }
