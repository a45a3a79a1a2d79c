package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/lab"
)

const (
	// EdgeSite is the host name of the site that most tests route.
	EdgeSite = "www.example.test"
	// EdgeRate is the requests a second to all hosts together, and maxEdgeRequests limits those in flight.
	EdgeRate = 200
)

// EdgeLab is a lab whose swarm serves EdgeSite with a certificate from the lab's authority.
type EdgeLab struct {
	*TestLab
	Roots *x509.CertPool
}

// EnableEdge enables the edge with the lab's certificate authority.
func (tl *TestLab) EnableEdge(via int, options ...string) EdgeLab {
	tl.T.Helper()
	roots, err := tl.Command(tl.T.Context(), 0, "curl", "-sk", "https://"+lab.Authority+"/roots.pem").Output()
	file := filepath.Join(tl.T.TempDir(), "roots.pem")
	if err := errors.Join(err, os.WriteFile(file, roots, 0o644)); err != nil {
		tl.T.Fatal(err)
	}

	if strings.Contains(tl.CLI(via, "edge", "enable", "--help"), "--yes") { // an earlier release does not ask
		options = append(options, "--yes")
	}
	tl.CLI(via, append([]string{
		"edge", "enable", "--email", "ops@example.test", "--ca", "https://" + lab.Authority + "/dir",
		"--ca-cert", file, "--dns-server", lab.DNSServer,
	}, options...)...)
	el := EdgeLab{tl, x509.NewCertPool()}
	el.Roots.AppendCertsFromPEM(roots)
	return el
}

// TransportTo returns a transport that connects to port 443 of addr for every name.
func (el EdgeLab) TransportTo(addr string) *http.Transport {
	return &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: el.Roots},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return lab.Dial(ctx, lab.ClientNamespace, network, net.JoinHostPort(addr, "443"))
		},
	}
}

// FetchSite requests a site and returns the serial number of its certificate. Neither the client nor the edge repeats
// a request with a body.
func FetchSite(transport *http.Transport, host string, withBody bool) (serial string, err error) {
	req, err := http.NewRequest(http.MethodGet, "https://"+host+"/healthz", nil)
	if err != nil {
		return "", err
	}
	if withBody {
		req.Body, req.ContentLength = io.NopCloser(strings.NewReader("x")), 1
	}

	resp, err := (&http.Client{Transport: transport, Timeout: 2 * time.Minute}).Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	if body, err := io.ReadAll(resp.Body); string(body) != "ok\n" {
		return "", fmt.Errorf("%s %q, %v (with a body: %v)", resp.Proto, body, err, withBody)
	}

	return resp.TLS.PeerCertificates[0].SerialNumber.String(), nil
}

// FetchOnce requests a site from host n over a new connection, and returns its certificate's serial number.
func (el EdgeLab) FetchOnce(n int, host string) (string, error) {
	transport := el.TransportTo(el.Host(n).Addr)
	transport.DisableKeepAlives = true
	return FetchSite(transport, host, false)
}

// WaitSite waits until host n serves a site, and returns its certificate's serial number.
func (el EdgeLab) WaitSite(n int, host string) (serial string) {
	el.T.Helper()
	el.WaitFor(2*time.Minute, fmt.Sprintf("node%d serves %s", n, host), func(context.Context) (err error) {
		serial, err = el.FetchOnce(n, host)
		return err
	})
	return serial
}

var edgeStarted = regexp.MustCompile(`started the edge.*pid\W+(\d+)`)

// EdgePID returns the edge that host n started last, or 0.
func (el EdgeLab) EdgePID(n int) (pid int) {
	log, _ := os.ReadFile(el.Host(n).Log)
	for _, m := range edgeStarted.FindAllSubmatch(log, -1) {
		pid, _ = strconv.Atoi(string(m[1]))
	}
	return pid
}

// WaitEdgeReplaced waits until host n has started another edge, and the one with that process ID has exited.
func (el EdgeLab) WaitEdgeReplaced(n, pid int) {
	el.WaitFor(time.Minute, "the old edge exits", func(context.Context) error {
		if _, err := os.Stat(fmt.Sprintf("/proc/%d", pid)); err == nil || el.EdgePID(n) == pid {
			return fmt.Errorf("process %d on node%d is not replaced", pid, n)
		}
		return nil
	})
}

// WaitForPlainStatus waits until a stranger's request without TLS gets a status from the worker's edge.
func (s ShopLab) WaitForPlainStatus(host string, want int) {
	s.T.Helper()
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return lab.Dial(ctx, lab.ClientNamespace, network, net.JoinHostPort(s.Host(2).Addr, "80"))
		},
	}

	s.WaitFor(time.Minute, fmt.Sprint(host, " responds with ", want), func(ctx context.Context) error {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+host, nil)
		s.Check(err)
		resp, err := transport.RoundTrip(r)
		if err != nil {
			return err
		}
		defer resp.Body.Close()

		if resp.StatusCode != want {
			return fmt.Errorf("got %s", resp.Status)
		}
		return nil
	})
}

// ReadPage returns the body of a response, or an error unless its status is 200.
func ReadPage(resp *http.Response, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	page, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", resp.Request.URL, resp.Status)
	}
	return string(page), err
}

// FirstDeployTimeout also covers the pulls, the whole build and a new database.
const FirstDeployTimeout = 10 * time.Minute

// CafeSite is the host name of the stack cafe.
const CafeSite = "cafe.example.test"
