package lab_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/exposure"
)

// TestNoEditOpensAnEndpointUnsaid runs some seeds of package exposure with real packets and tokens. Hosts 3 and 4 are
// no nodes, but the clients that allowlists name.
func TestNoEditOpensAnEndpointUnsaid(t *testing.T) {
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
	if played == seeds && counts.Opened == 0 {
		t.Error("no edit has let anybody in: choose other seeds")
	}
}

// checkExposure plays a seed in a swarm of its own, since a swarm remembers what a removed stack has kept closed.
func checkExposure(t *testing.T, seed uint64) exposure.Counts {
	const versions = 8

	tl := newTestLab(t, 4)
	tl.createSwarm(2, 1)
	tl.enableEdge(1)

	s := exposedLab{tl, map[exposure.Role]string{}, map[exposure.Source]*http.Transport{}}
	for i, role := range []exposure.Role{exposure.Admin, exposure.Operator} {
		s.tokens[role] = tl.createToken(1, fmt.Sprint("user", i), string(role))
	}
	for _, from := range []exposure.Source{exposure.Stranger, exposure.Office, exposure.Partner} {
		s.toEdge[from] = s.newEdgeTransport(from)
		defer s.toEdge[from].CloseIdleConnections()
	}

	tester, err := exposure.NewTester(s, t.TempDir())
	tl.check(err)
	tl.check(tester.Check(seed, versions))
	return tester.Counts
}

// exposedLab implements [exposure.Swarm].
type exposedLab struct {
	*testLab
	tokens map[exposure.Role]string
	toEdge map[exposure.Source]*http.Transport
}

// reachedMark precedes the name of a service in its responses.
const reachedMark = "reached "

func (s exposedLab) Run(role exposure.Role, args ...string) (string, error) {
	return s.runWithToken(s.tokens[role], args...)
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
	return readServiceName(s.toEdge[from].RoundTrip(r.WithContext(s.t.Context())))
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

	body, _ := io.ReadAll(resp.Body) // a part of it shows no service
	_, name, _ := strings.Cut(string(body), reachedMark)
	return strings.TrimSpace(name)
}

func (s exposedLab) Await(check func() error) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), allowForLoad(30*time.Second))
	defer cancel()

	return lab.WaitPatiently(ctx, "the requests have their results", func(context.Context) error { return check() })
}

func (exposedLab) Tick() <-chan time.Time { return time.After(100 * time.Millisecond) }
