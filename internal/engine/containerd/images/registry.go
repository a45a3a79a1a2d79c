package images

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/outward"
)

// RegistryConfig configures access to registries.
type RegistryConfig struct {
	// InsecureRegistries lists HOST[:PORT] names and CIDR networks that need no verified TLS, besides loopback.
	InsecureRegistries []string
	Mirrors            []string // URLs tried before docker.io
	CertsDirs          []string // directories laid out like Docker's certs.d
}

// Validate returns an error if an insecure registry or a mirror is malformed.
func (c RegistryConfig) Validate() error {
	_, err := newRegistries(&c)
	return err
}

// loopbackNetworks never need verified TLS.
var loopbackNetworks = []string{"127.0.0.0/8", "::1/128"}

// lookupTimeout bounds resolving a registry's name to compare it with the insecure networks.
const lookupTimeout = 5 * time.Second

// registries holds the mirrors, TLS settings and HTTP transports used to reach registries.
type registries struct {
	mu               *sync.RWMutex   // guards the next three fields
	insecureHosts    map[string]bool // by HOST[:PORT]
	insecureNetworks []netip.Prefix  // loopbackNetworks, then the configured ones
	mirrors          []*url.URL      // of docker.io

	certsDirs    []string      // see loadTLSConfig
	stallTimeout time.Duration // see stallTransport
	backoff      time.Duration // before the first retry
	lookupIP     func(ctx context.Context, network, host string) ([]netip.Addr, error)
	verifying    *http.Transport
	skipVerify   *http.Transport
}

func newRegistries(c *RegistryConfig) (*registries, error) {
	r := &registries{
		mu:            new(sync.RWMutex),
		insecureHosts: map[string]bool{},
		certsDirs:     c.CertsDirs,
		stallTimeout:  engine.StallTimeout,
		backoff:       initialPullBackoff,
		lookupIP:      net.DefaultResolver.LookupNetIP,
		verifying:     docker.DefaultHTTPTransport(nil),
		skipVerify:    docker.DefaultHTTPTransport(&tls.Config{InsecureSkipVerify: true}),
	}

	for _, s := range slices.Concat(loopbackNetworks, c.InsecureRegistries) {
		if p, err := netip.ParsePrefix(s); err == nil {
			r.insecureNetworks = append(r.insecureNetworks, p)
		} else if strings.ContainsAny(s, "/ ") || s == "" {
			return nil, fmt.Errorf("engine: insecure registry %q is neither HOST[:PORT] nor a network", s)
		} else {
			r.insecureHosts[s] = true
		}
	}

	for _, s := range c.Mirrors {
		u, err := url.Parse(s)
		if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
			return nil, fmt.Errorf("engine: mirror %q is not an http or https URL", s)
		}

		r.mirrors = append(r.mirrors, u)
	}

	return r, nil
}

// SetRegistries replaces the insecure registries and mirrors for future requests. On error it changes nothing.
func (s *Service) SetRegistries(insecure, mirrors []string) error {
	parsed, err := newRegistries(&RegistryConfig{InsecureRegistries: insecure, Mirrors: mirrors})
	if err != nil {
		return err
	}

	r := s.registries
	r.mu.Lock()
	defer r.mu.Unlock()

	r.insecureHosts = parsed.insecureHosts
	r.insecureNetworks = parsed.insecureNetworks
	r.mirrors = parsed.mirrors
	return nil
}

// RegistryConfig returns the current settings for registries.
func (s *Service) RegistryConfig() RegistryConfig {
	r := s.registries
	r.mu.RLock()
	defer r.mu.RUnlock()

	c := RegistryConfig{InsecureRegistries: slices.Sorted(maps.Keys(r.insecureHosts)), CertsDirs: r.certsDirs}
	for _, network := range r.insecureNetworks[len(loopbackNetworks):] {
		c.InsecureRegistries = append(c.InsecureRegistries, network.String())
	}
	for _, mirror := range r.mirrors {
		c.Mirrors = append(c.Mirrors, mirror.String())
	}

	return c
}

// Hosts returns the endpoints from which to pull host's images, mirrors first, without credentials.
func (c RegistryConfig) Hosts(host string) ([]docker.RegistryHost, error) {
	if isSwarmHost(host) { // BuildKit wants endpoints even for an image that this host has
		h := defaultHost(host)
		h.Client = &http.Client{Transport: noRegistryTransport{}}
		return []docker.RegistryHost{h}, nil
	}

	r, err := newRegistries(&c)
	if err != nil {
		return nil, err
	}
	return r.pullHosts(host, nil)
}

// isInsecure reports whether host may be used without verified TLS. Names are resolved only if the operator has listed
// a network, and Docker Hub's never is.
func (r *registries) isInsecure(host string) bool {
	r.mu.RLock()
	listed := r.insecureHosts[host]
	networks := r.insecureNetworks
	r.mu.RUnlock()

	name := (&url.URL{Host: host}).Hostname()
	if listed || name == "localhost" {
		return true
	}

	inNetworks := func(ip netip.Addr) bool {
		return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(ip.Unmap()) })
	}
	if ip, err := netip.ParseAddr(name); err == nil {
		return inNetworks(ip)
	}
	if host == dockerIO || len(networks) <= len(loopbackNetworks) {
		return false
	}

	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()

	addrs, err := r.lookupIP(ctx, "ip", name)
	return err == nil && slices.ContainsFunc(addrs, inNetworks)
}

// resolver returns a containerd resolver that uses the given credentials.
func (r *registries) resolver(auth *registry.AuthConfig, tracker docker.StatusTracker) remotes.Resolver {
	return docker.NewResolver(docker.ResolverOptions{
		Tracker: tracker,
		Hosts: func(host string) ([]docker.RegistryHost, error) {
			return r.pullHosts(host, auth)
		},
	})
}

// serialAuthorizer serializes calls to containerd's authorizer, which has a data race: it reads a token's expiry
// while another request is still fetching the token.
type serialAuthorizer struct {
	mu sync.Mutex
	docker.Authorizer
}

// Authorize implements docker.Authorizer.
func (a *serialAuthorizer) Authorize(ctx context.Context, r *http.Request) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.Authorizer.Authorize(ctx, r)
}

// transport returns the transport for a host. An insecure host may use unverified TLS or plain HTTP.
func (r *registries) transport(host string) (http.RoundTripper, error) {
	c, err := loadTLSConfig(r.certsDirs, host)
	if r.isInsecure(host) {
		base := r.skipVerify
		if err == nil && c != nil && len(c.Certificates) > 0 { // it may still require a client certificate
			c.InsecureSkipVerify = true
			base = docker.DefaultHTTPTransport(c)
		}

		return checkTransport{docker.NewHTTPFallback(r.watch(base, host)), nil}, nil
	}

	if err != nil {
		return nil, ledger.Errorf(errdefs.ErrUnavailable, "certificates of the registry %s: %s", host, err)
	}
	if c == nil {
		return checkTransport{r.watch(r.verifying, host), r.certsDirs}, nil
	}

	return checkTransport{r.watch(docker.DefaultHTTPTransport(c), host), r.certsDirs}, nil
}

// watch returns base as a transport that detects stalls. Unless daemon.json names the host, it also has the guard of
// package outward.
func (r *registries) watch(base *http.Transport, host string) http.RoundTripper {
	r.mu.RLock()
	defer r.mu.RUnlock()

	if r.insecureHosts[host] || slices.ContainsFunc(r.mirrors, func(m *url.URL) bool { return m.Host == host }) {
		return stallTransport{base, r.stallTimeout}
	}
	return stallTransport{outward.Guard(base), r.stallTimeout}
}

// get sends a GET request to a registry and answers authentication challenges. The caller must check the status code.
func (r *registries) get(ctx context.Context, h docker.RegistryHost, path string) (*http.Response, error) {
	var responses []*http.Response
	for {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, h.Scheme+"://"+h.Host+h.Path+path, http.NoBody)
		if err != nil {
			return nil, err
		}

		if h.Header != nil {
			req.Header = h.Header.Clone()
		}

		if err := h.Authorizer.Authorize(ctx, req); err != nil {
			return nil, err
		}

		resp, err := h.Client.Do(req)
		if err != nil {
			return nil, err
		}

		responses = append(responses, resp)
		const maxRequests = 3 // anonymous, with credentials, and with a renewed token
		hasToken := h.Header.Get("Authorization") != ""
		if resp.StatusCode != http.StatusUnauthorized || len(responses) == maxRequests || hasToken {
			return resp, nil
		}

		_ = resp.Body.Close()
		if err := h.Authorizer.AddResponses(ctx, responses); err != nil {
			return resp, nil // the 401 is more useful than this error
		}
	}
}

// credentials returns a user name and password, or an empty name and an identity token.
func credentials(auth *registry.AuthConfig) (user, secret string) {
	switch {
	case auth == nil:
		return "", ""
	case auth.IdentityToken != "":
		return "", auth.IdentityToken
	case auth.Username == "" && auth.Auth != "":
		if b, err := base64.StdEncoding.DecodeString(auth.Auth); err == nil {
			user, secret, _ = strings.Cut(string(b), ":")
			return user, secret
		}
	}

	return auth.Username, auth.Password
}
