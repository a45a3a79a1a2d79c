package network_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/exposure"
	"shoal.dev/shoal/test/need"
)

// TestALockStaysUntilItIsUnlocked runs some seeds of package exposure with real packets and tokens. Hosts 3 and 4 are
// no nodes, but the clients that allowlists name.
func TestALockStaysUntilItIsUnlocked(t *testing.T) {
	const seeds = 2

	var counts exposure.Counts
	played := 0 // a subtest may be skipped, or left out by -run
	for seed := uint64(1); seed <= seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			counts.Add(checkExposure(t, seed))
			played++
		})
	}

	t.Logf("%+v", counts)
	if played == seeds && min(counts.UnlockFlags, counts.DeployedAsDocker) == 0 {
		t.Error("no refusal or no deploy by Docker's client was tested: choose other seeds")
	}
}

func checkExposure(t *testing.T, seed uint64) exposure.Counts {
	const steps = 8

	need.Programs(t, "docker")
	tl := e2e.NewLab(t, 4)
	tl.CreateSwarm(2, 1)
	tl.EnableEdge(1)

	s := exposedLab{tl, map[exposure.Role]string{}, map[exposure.Source]*http.Transport{}}
	for i, role := range []exposure.Role{exposure.Admin, exposure.Operator} {
		s.tokens[role] = tl.CreateToken(1, fmt.Sprint("user", i), string(role))
	}
	for _, from := range []exposure.Source{exposure.Stranger, exposure.Office, exposure.Partner} {
		s.toEdge[from] = s.newEdgeTransport(from)
		defer s.toEdge[from].CloseIdleConnections()
	}

	tester, err := exposure.NewTester(s, t.TempDir())
	tl.Check(err)
	tl.Check(tester.Check(seed, steps))
	return tester.Counts
}

// exposedLab implements [exposure.Swarm].
type exposedLab struct {
	*e2e.TestLab
	tokens map[exposure.Role]string
	toEdge map[exposure.Source]*http.Transport
}

// reachedMark precedes the name of a service in its responses.
const reachedMark = "reached "

func (s exposedLab) Run(role exposure.Role, args ...string) (string, error) {
	return s.RunWithToken(s.tokens[role], args...)
}

func (s exposedLab) DeployAsDocker(path string) (string, error) {
	cmd := exec.CommandContext(s.T.Context(), "docker", "-H", "unix://"+s.Host(1).Socket, "stack", "deploy", "--prune",
		"--detach", "--resolve-image=never", "-c", path, exposure.Stack)
	output, err := cmd.CombinedOutput()
	return string(output), err
}

// DescribeProgram has the service's name in the page for paths that do not exist, which are all.
func (exposedLab) DescribeProgram(_ int, service string) map[string]any {
	script := "mkdir -p /www; cd /www; echo " + reachedMark + service + " | tee index.html; " +
		"echo E404:index.html | tee /conf; exec httpd -f -c /conf"
	return map[string]any{"image": "busybox", "init": true, "command": []string{"sh", "-c", script}}
}

func (s exposedLab) locate(source exposure.Source) (namespace, address string) {
	if source == exposure.Stranger {
		return lab.ClientNamespace, lab.ClientAddr
	}

	h := s.Host(map[exposure.Source]int{
		exposure.FirstNode:  1,
		exposure.SecondNode: 2,
		exposure.Office:     3,
		exposure.Partner:    4,
	}[source])
	return h.Namespace, h.Addr
}

func (s exposedLab) AddressOf(source exposure.Source) string {
	_, address := s.locate(source)
	return address
}

func (s exposedLab) newEdgeTransport(from exposure.Source) *http.Transport {
	namespace, _ := s.locate(from)
	return &http.Transport{
		TLSClientConfig:       &tls.Config{InsecureSkipVerify: true}, // the tester's certificate is self-signed
		ResponseHeaderTimeout: 10 * time.Second,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			_, port, _ := net.SplitHostPort(address) // the transport has made it
			return lab.Dial(ctx, namespace, network, net.JoinHostPort(s.Host(1).Addr, port))
		},
	}
}

func (s exposedLab) Visit(from exposure.Source, r *http.Request) string {
	return readServiceName(s.toEdge[from].RoundTrip(r.WithContext(s.T.Context())))
}

func (s exposedLab) Connect(from exposure.Source, address string, port int) string {
	namespace, _ := s.locate(from)
	return readServiceName(lab.HTTPClient(namespace, time.Second).Get(fmt.Sprintf("http://%s:%d/", address, port)))
}

func readServiceName(resp *http.Response, err error) string {
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusServiceUnavailable {
		return exposure.Unavailable
	}

	body, _ := io.ReadAll(resp.Body) // a part of it shows no service
	_, name, _ := strings.Cut(string(body), reachedMark)
	return strings.TrimSpace(name)
}

func (s exposedLab) Await(check func() error) error {
	ctx, cancel := context.WithTimeout(s.T.Context(), e2e.AllowForLoad(30*time.Second))
	defer cancel()

	return lab.WaitPatiently(ctx, "the requests have their results", func(context.Context) error { return check() })
}

func (exposedLab) Tick() <-chan time.Time { return time.After(100 * time.Millisecond) }
