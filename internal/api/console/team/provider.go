package team

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"

	"shoal.dev/shoal/internal/cluster"
)

const (
	providerTimeout     = 8 * time.Second
	maxProviderResponse = 1 << 20
	// discoveryLifetime is how long a provider's endpoints and keys are trusted without asking again.
	discoveryLifetime = time.Hour
)

// provider is a discovered OIDC provider.
type provider struct {
	*oidc.Provider
	spec       cluster.OIDCSpec
	client     *http.Client
	scopes     []string
	discovered time.Time
}

type providerCache struct{ latest atomic.Pointer[provider] }

func (c *providerCache) get(ctx context.Context, spec cluster.OIDCSpec) (*provider, error) {
	if p := c.latest.Load(); p != nil && p.spec == spec && time.Since(p.discovered) < discoveryLifetime {
		return p, nil
	}

	p, err := discover(ctx, spec)
	c.latest.Store(p)
	return p, err
}

func discover(ctx context.Context, spec cluster.OIDCSpec) (*provider, error) {
	client := newProviderClient(spec.CACert)
	found, err := oidc.NewProvider(oidc.ClientContext(ctx, client), spec.Issuer)
	if err != nil {
		return nil, fmt.Errorf("OIDC issuer %s: %.300s: check --oidc-issuer and --oidc-ca-cert", spec.Issuer, err)
	}

	// Some providers send groups only with this scope, and others refuse it.
	scopes := []string{oidc.ScopeOpenID, "email", "profile"}
	var supported struct {
		Scopes []string `json:"scopes_supported"`
	}
	if found.Claims(&supported) == nil && slices.Contains(supported.Scopes, "groups") {
		scopes = append(scopes, "groups")
	}

	return &provider{
		Provider:   found,
		spec:       spec,
		client:     client,
		scopes:     scopes,
		discovered: time.Now(),
	}, nil
}

func newProviderClient(rootPEM string) *http.Client {
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}
	if roots := x509.NewCertPool(); roots.AppendCertsFromPEM([]byte(rootPEM)) {
		transport.TLSClientConfig = &tls.Config{RootCAs: roots}
	}
	return &http.Client{Transport: providerTransport{transport}, Timeout: providerTimeout}
}

// providerTransport limits responses, and refuses endpoints and redirects without TLS.
type providerTransport struct{ next http.RoundTripper }

func (t providerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "https" {
		return nil, fmt.Errorf("the provider's endpoint on %s does not use HTTPS", r.URL.Host)
	}

	resp, err := t.next.RoundTrip(r)
	if err == nil {
		resp.Body = http.MaxBytesReader(nil, resp.Body, maxProviderResponse)
	}
	return resp, err
}
