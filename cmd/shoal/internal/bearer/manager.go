package bearer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	lookupTimeout  = 3 * time.Second
	connectTimeout = 10 * time.Second
	// quietTime is how long a connection may be silent before the manager is tested.
	quietTime = 5 * time.Second
	// idleTime ends an unused connection before the listener does.
	idleTime     = 30 * time.Second
	maxIdleConns = 16
	// maxNameAddresses limits how many addresses of one name are tried.
	maxNameAddresses = 14
)

var errWrongPin = errors.New("its certificate does not fit the pin")

// manager is one place at which the listener may answer.
type manager struct {
	address string
	target  string   // what is dialed: address, or one of the IP addresses of its name
	proxy   *url.URL // may be nil
	// conns speaks HTTP/1.1, which costs a manager less than HTTP/2, and lets no upload hold up another request.
	conns *http.Transport
	quiet time.Duration // quietTime, except in tests

	chain atomic.Pointer[[]*x509.Certificate] // the latest that was verified
}

// listManagers returns a manager for each of the addresses, and for each IP address of a name.
func (t *transport) listManagers(ctx context.Context) (managers []*manager) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()

	for _, address := range t.addresses {
		proxy, _ := t.proxy(&http.Request{URL: &url.URL{Scheme: "https", Host: address}}) // it skips malformed ones
		targets := []string{address}
		if proxy == nil {
			targets = resolve(ctx, address)
		}

		for _, target := range targets {
			if !slices.ContainsFunc(managers, func(m *manager) bool { return m.target == target }) {
				managers = append(managers, newManager(address, target, proxy, t.pin))
			}
		}
	}
	return managers
}

// resolve returns the IP addresses of HOST:PORT with that port. If there are none, dialing the address tells why.
func resolve(ctx context.Context, address string) (targets []string) {
	host, port, _ := net.SplitHostPort(address)
	found, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if _, err := netip.ParseAddr(host); err == nil || len(found) == 0 {
		return []string{address}
	}

	for _, ip := range found[:min(len(found), maxNameAddresses)] {
		targets = append(targets, net.JoinHostPort(ip.Unmap().String(), port))
	}
	return targets
}

func newManager(address, target string, proxy *url.URL, pin string) *manager {
	m := &manager{address: address, target: target, proxy: proxy}
	m.quiet = quietTime
	dialer := &net.Dialer{
		Timeout: connectTimeout,
		KeepAliveConfig: net.KeepAliveConfig{
			Enable:   true,
			Idle:     quietTime,
			Interval: quietTime,
			Count:    3,
		},
	}

	m.conns = &http.Transport{
		Proxy:       http.ProxyURL(proxy),
		DialContext: dialer.DialContext,
		TLSClientConfig: &tls.Config{
			InsecureSkipVerify: pin != "", // verify checks the pin instead
			VerifyConnection:   func(state tls.ConnectionState) error { return m.verify(state, pin) },
		},
		TLSHandshakeTimeout: connectTimeout,
		MaxIdleConnsPerHost: maxIdleConns,
		IdleConnTimeout:     idleTime,
		DisableCompression:  true,
	}

	if proxy == nil {
		m.conns.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, network, target)
		}
	} else { // only for a proxy that has TLS itself, to which the pin does not apply
		m.conns.DialTLSContext = (&tls.Dialer{NetDialer: dialer}).DialContext
	}
	return m
}

// verify accepts a certificate that the CA with the pin has signed, for any name: that CA signs only for one swarm's
// listener, which may be behind NAT or a tunnel. Without a pin, crypto/tls has done the checking.
func (m *manager) verify(state tls.ConnectionState, pin string) error {
	chains := state.VerifiedChains
	if pin != "" {
		roots := x509.NewCertPool()
		for _, cert := range state.PeerCertificates {
			if cluster.PinOf(cert.Raw) == pin {
				roots.AddCert(cert)
			}
		}

		var err error
		chains, err = state.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: roots})
		if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
			return errWrongPin
		}
		if err != nil {
			return err
		}
	}

	m.chain.Store(&chains[0])
	return nil
}

// send sends a request to the manager. wasSent is false if the manager cannot have seen any of it.
func (m *manager) send(req *http.Request) (_ *http.Response, wasSent bool, _ error) {
	ctx, abort := context.WithCancelCause(req.Context()) // the response's body needs it, so it ends with its parent
	waiting, endWait := context.WithCancel(ctx)
	defer endWait()
	go m.watch(waiting, m.quiet, abort)

	var isConnected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { isConnected.Store(true) }}
	resp, err := m.conns.RoundTrip(m.direct(httptrace.WithClientTrace(ctx, trace), req))
	if err == nil && ctx.Err() != nil { // a handler that ends at the abort sends an empty 200, which can overtake it
		resp.Body.Close()
		return nil, true, context.Cause(ctx)
	}

	return resp, isConnected.Load(), err
}

// watch pings the manager while a response takes long, and aborts the request if that fails. TCP would go on sending
// to a manager without power for a quarter of an hour.
func (m *manager) watch(waiting context.Context, quiet time.Duration, abort context.CancelCauseFunc) {
	for wait.Sleep(waiting, quiet) == nil {
		ctx, cancel := context.WithTimeout(waiting, probeTimeout)
		p := m.ping(ctx, "")
		cancel()

		if p.err != nil && waiting.Err() == nil {
			abort(p.err)
		}
	}
}

// direct returns a copy of the request that is addressed to the manager.
func (m *manager) direct(ctx context.Context, req *http.Request) *http.Request {
	out := req.Clone(ctx)
	out.URL.Scheme = "https"
	out.URL.Host = m.address
	out.Host = ""

	if req.GetBody != nil {
		out.Body, _ = req.GetBody() // it is in memory
	} else if req.Body != nil {
		out.Body = io.NopCloser(req.Body) // another manager may need it
	}
	return out
}

func (m *manager) ping(ctx context.Context, authorization string) probe {
	req := m.direct(ctx, newPing(ctx))
	if authorization != "" {
		req.Header.Set("Authorization", authorization)
	}

	resp, err := m.conns.RoundTrip(req)
	if err != nil {
		return probe{manager: m, err: err}
	}
	defer resp.Body.Close()

	_, _ = io.CopyN(io.Discard, resp.Body, daemon.MaxShortResponse) // so that the connection is kept
	return probe{manager: m, status: resp.StatusCode}
}

// String names the manager for a message, without the proxy's password.
func (m *manager) String() string {
	name := daemon.Printable(m.address)
	switch {
	case m.proxy != nil:
		return fmt.Sprintf("%s (by the proxy %s)", name, m.proxy.Host)
	case m.target != m.address:
		return fmt.Sprintf("%s (%s)", name, hostOf(m.target))
	}
	return name
}

// describe returns the part of a connection's error that does not repeat the address.
func describe(err error) string {
	if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
		return "no answer"
	}
	if lookup, ok := errors.AsType[*net.DNSError](err); ok {
		return lookup.Err
	}
	if invalid, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		err = invalid.Err
	}
	if operation, ok := errors.AsType[*net.OpError](err); ok {
		return describe(operation.Err)
	}
	return daemon.Printable(strings.TrimPrefix(strings.TrimPrefix(err.Error(), "connect: "), "x509: "))
}

func isUntrusted(err error) bool {
	_, ok := errors.AsType[*tls.CertificateVerificationError](err)
	return ok
}
