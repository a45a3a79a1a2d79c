package lab_test

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/lab"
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
