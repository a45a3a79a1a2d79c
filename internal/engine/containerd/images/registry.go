package images

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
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

// registries says how to reach registries: over which addresses, and how far they are trusted.
type registries struct {
	mu               *sync.RWMutex   // guards the next three
	insecureHosts    map[string]bool // insecure, HOST:PORT
	insecureNetworks []netip.Prefix  // insecure
	mirrors          []*url.URL      // of docker.io

	certsDirs    []string      // folders of certificates, see hostTLS
	stallTimeout time.Duration // how long a registry may be silent
	verifying    *http.Transport
	skipVerify   *http.Transport
}

func newRegistries(c *RegistryConfig) (*registries, error) {
	r := &registries{
		mu:            new(sync.RWMutex),
		insecureHosts: map[string]bool{},
		certsDirs:     c.CertsDirs,
		stallTimeout:  engine.StallTime,
		verifying:     docker.DefaultHTTPTransport(nil),
		skipVerify:    docker.DefaultHTTPTransport(&tls.Config{InsecureSkipVerify: true}),
	}

	for _, s := range append([]string{"127.0.0.0/8", "::1/128"}, c.InsecureRegistries...) {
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

// SetRegistries replaces the Config's InsecureRegistries and Mirrors for pulls from now on. An error changes nothing.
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

// RegistryHosts returns the endpoints from which to pull host's images, mirrors first, without credentials.
func (s *Service) RegistryHosts(host string) ([]docker.RegistryHost, error) {
	return s.registries.pullHosts(host, nil)
}

func (r *registries) currentMirrors() []*url.URL {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.mirrors
}

func (r *registries) isInsecure(host string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()

	if r.insecureHosts[host] {
		return true
	}

	name, _, err := net.SplitHostPort(host)
	if err != nil {
		name = host
	}

	if name == "localhost" {
		return true
	}

	ip, err := netip.ParseAddr(strings.Trim(name, "[]"))
	for _, p := range r.insecureNetworks {
		if err == nil && p.Contains(ip.Unmap()) {
			return true
		}
	}

	return false
}

// resolver looks references up with the given credentials.
func (r *registries) resolver(auth *registry.AuthConfig, tracker docker.StatusTracker) remotes.Resolver {
	return docker.NewResolver(docker.ResolverOptions{
		Tracker: tracker,
		Hosts: func(host string) ([]docker.RegistryHost, error) {
			return r.pullHosts(host, auth)
		},
	})
}

// pullHosts is where to ask for what a registry has, in this order: its mirrors, then itself. Only the latter gets to see
// the credentials.
func (r *registries) pullHosts(host string, auth *registry.AuthConfig) ([]docker.RegistryHost, error) {
	var list []docker.RegistryHost
	if host == dockerIO {
		for _, m := range r.currentMirrors() {
			transport, err := r.transport(m.Host)
			if err != nil {
				return nil, err
			}

			client := &http.Client{Transport: transport}
			list = append(list, docker.RegistryHost{
				Client:       client,
				Host:         m.Host,
				Scheme:       m.Scheme,
				Capabilities: docker.HostCapabilityPull | docker.HostCapabilityResolve,
				Path:         strings.TrimSuffix(m.Path, "/") + "/v2",
				Authorizer:   &serialAuthorizer{Authorizer: docker.NewDockerAuthorizer(docker.WithAuthClient(client))},
			})
		}
	}

	origin, err := r.originHost(host, auth, nil)
	return append(list, origin), err
}

const dockerIO = "docker.io"

// originHost is a registry itself, rather than its mirrors. refreshed is told of a token that can be used instead of a password;
// nil asks for none.
func (r *registries) originHost(
	host string,
	auth *registry.AuthConfig,
	onToken docker.OnFetchRefreshToken,
) (docker.RegistryHost, error) {
	transport, err := r.transport(host)
	if err != nil {
		return docker.RegistryHost{}, err
	}

	h := docker.RegistryHost{
		Host:         host,
		Scheme:       "https",
		Path:         "/v2",
		Client:       &http.Client{Transport: transport},
		Capabilities: docker.HostCapabilityPull | docker.HostCapabilityResolve | docker.HostCapabilityPush,
	}
	if host == dockerIO {
		h.Host = "registry-1.docker.io"
	}

	if auth != nil && auth.RegistryToken != "" {
		h.Header = http.Header{"Authorization": {"Bearer " + auth.RegistryToken}}
	}

	creds := func(string) (string, string, error) {
		user, secret := credentials(auth)
		return user, secret, nil
	}
	opts := []docker.AuthorizerOpt{docker.WithAuthClient(h.Client), docker.WithAuthCreds(creds)}
	if onToken != nil {
		opts = append(opts, docker.WithFetchRefreshToken(onToken))
	}

	h.Authorizer = &serialAuthorizer{Authorizer: docker.NewDockerAuthorizer(opts...)}
	return h, nil
}

// serialAuthorizer lets requests ask for a token one after the other: containerd's authorizer looks at when a token expires while
// another request still fetches it.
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

// transport is how requests to a host travel. One that is insecure may speak TLS that nobody vouches for, or none.
func (r *registries) transport(host string) (http.RoundTripper, error) {
	if r.isInsecure(host) {
		return checkTransport{docker.NewHTTPFallback(stallTransport{r.skipVerify, r.stallTimeout}), nil}, nil
	}

	c, err := loadTLSConfig(r.certsDirs, host)
	if err != nil {
		return nil, ledger.Errorf(errdefs.ErrUnavailable, "certificates of the registry %s: %s", host, err)
	}
	if c == nil {
		return checkTransport{stallTransport{r.verifying, r.stallTimeout}, r.certsDirs}, nil
	}

	return checkTransport{stallTransport{docker.DefaultHTTPTransport(c), r.stallTimeout}, r.certsDirs}, nil
}

// get sends a request to a registry, with whatever credentials it asks for. The answer is not necessarily a success.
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
		const maxRequests = 3 // requests: without credentials, with them, and with those that replace expired ones
		if resp.StatusCode != http.StatusUnauthorized || len(responses) == maxRequests || h.Header != nil {
			return resp, nil
		}

		_ = resp.Body.Close()
		if err := h.Authorizer.AddResponses(ctx, responses); err != nil {
			return resp, nil // the refusal says more than what went wrong about it
		}
	}
}

// credentials are a user's name and password, or an empty name and an identity token.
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
