package images

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"path/filepath"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
)

var errSchema1 = errors.New("the Docker image manifest version 2, schema 1 is not supported: " +
	"rebuild the image, or push it again with a current client")

// checkTransport rejects manifest responses that are HTML, obsolete or too large, and adds hints to TLS errors. A
// mirror whose response is rejected is treated as unreachable.
type checkTransport struct {
	next      http.RoundTripper
	certsDirs []string // see loadTLSConfig
}

// RoundTrip implements http.RoundTripper.
func (t checkTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(r)
	if err != nil {
		return nil, t.addTLSHint(r, err)
	}
	if resp.StatusCode != http.StatusOK || !strings.Contains(r.URL.Path, "/manifests/") {
		return resp, nil
	}

	kind, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	if strings.HasPrefix(kind, "application/vnd.docker.distribution.manifest.v1+") {
		return nil, errors.Join(errSchema1, resp.Body.Close())
	}
	if kind == "text/html" {
		err := fmt.Errorf("the registry %s sent a web page instead of a manifest", r.URL.Host)
		return nil, errors.Join(err, resp.Body.Close())
	}
	if resp.ContentLength > docker.MaxManifestSize {
		return nil, errors.Join(manifestTooLarge(r), resp.Body.Close())
	}

	resp.Body = &manifestBody{resp.Body, r, docker.MaxManifestSize}
	return resp, nil
}

func manifestTooLarge(r *http.Request) error {
	return fmt.Errorf("the registry %s sent a manifest of more than %d bytes, which is the limit",
		r.URL.Host, docker.MaxManifestSize)
}

// manifestBody enforces the size limit on a manifest, whose response may have no Content-Length.
type manifestBody struct {
	io.ReadCloser
	request   *http.Request
	remaining int64
}

func (b *manifestBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.remaining -= int64(n)
	if b.remaining < 0 {
		return 0, manifestTooLarge(b.request)
	}
	return n, err
}

// addTLSHint explains how to fix an unknown CA or a registry that speaks plain HTTP.
func (t checkTransport) addTLSHint(r *http.Request, err error) error {
	var unknown x509.UnknownAuthorityError
	var plain tls.RecordHeaderError
	switch {
	case errors.As(err, &unknown) && len(t.certsDirs) > 0:
		return fmt.Errorf("%w (to trust the registry %s, put its CA certificate in %s)",
			err, r.URL.Host, filepath.Join(t.certsDirs[len(t.certsDirs)-1], r.URL.Host, "ca.crt"))
	case errors.As(err, &plain) && string(plain.RecordHeader[:]) == "HTTP/":
		return fmt.Errorf("%w (to use the registry %s without TLS, add it to insecure-registries)",
			http.ErrSchemeMismatch, r.URL.Host)
	}

	return err
}
