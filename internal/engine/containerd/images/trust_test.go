package images

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	"github.com/google/go-containerregistry/pkg/registry"
	apiregistry "github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/engine"
)

// changeRegistries modifies the registry settings for the rest of the test.
func (fx *fixture) changeRegistries(t *testing.T, change func(*registries)) {
	t.Helper()
	saved := fx.service.registries
	own := *saved
	change(&own)
	fx.service.registries = &own
	t.Cleanup(func() { fx.service.registries = saved })
}

// newCertificate returns a certificate for names, signed by parent. With a nil parent it is a self-signed CA.
func newCertificate(
	t *testing.T,
	parent *tls.Certificate,
	names ...string,
) (c tls.Certificate, certPEM, keyPEM []byte) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	template := &x509.Certificate{
		SerialNumber:          big.NewInt(time.Now().UnixNano()),
		Subject:               pkix.Name{CommonName: strings.Join(names, " ")},
		DNSNames:              names,
		IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(time.Hour),
		IsCA:                  parent == nil,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}

	signer, signerKey := template, any(key)
	if parent != nil {
		if signer, err = x509.ParseCertificate(parent.Certificate[0]); err != nil {
			t.Fatal(err)
		}

		signerKey = parent.PrivateKey
	}

	der, err := x509.CreateCertificate(rand.Reader, template, signer, key.Public(), signerKey)
	if err != nil {
		t.Fatal(err)
	}

	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}

	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key},
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{
			Type:  "PRIVATE KEY",
			Bytes: pkcs8,
		})
}

// tlsRegistry serves h over TLS and returns the address.
func (fx *fixture) tlsRegistry(t *testing.T, h http.Handler, c *tls.Config) (host string) {
	t.Helper()
	srv := httptest.NewUnstartedServer(h)
	srv.TLS, srv.Config.ErrorLog = c, log.New(io.Discard, "", 0)
	srv.StartTLS()
	t.Cleanup(srv.Close)
	return srv.Listener.Addr().String()
}

func TestCertificates(t *testing.T) {
	fx := sharedFixture(t)
	authority, authorityPEM, _ := newCertificate(t, nil, "authority")
	server, _, _ := newCertificate(t, &authority, "reg.test")
	_, clientPEM, clientKey := newCertificate(t, &authority, "client")
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(authorityPEM)
	type files = map[string][]byte
	for _, test := range []struct {
		name            string
		needsClientCert bool
		files           files
		wantErr         string // HOST and DIR are placeholders
		class           func(error) bool
	}{
		{"unknown CA", false, nil,
			"tls: failed to verify certificate: x509: certificate signed by unknown authority " +
				"(to trust the registry HOST, put its CA certificate in DIR/HOST/ca.crt)", errdefs.IsUnavailable},
		{"custom CA", false, files{"ca.crt": authorityPEM}, "", nil},
		{"no client certificate", true, files{"ca.crt": authorityPEM},
			"tls: certificate required", errdefs.IsUnavailable},
		{"a client certificate", true, files{
			"ca.crt":      authorityPEM,
			"client.cert": clientPEM,
			"client.key":  clientKey,
		}, "", nil},
		{"a client certificate for an unknown registry", true, files{"client.cert": clientPEM, "client.key": clientKey},
			"unknown authority", errdefs.IsUnavailable},
		{"invalid CA", false, files{"ca.crt": []byte("x")},
			"certificates of the registry HOST: DIR/HOST/ca.crt holds no certificate", errdefs.IsUnavailable},
		{"a certificate without a key", false, files{"ca.crt": authorityPEM, "client.cert": clientPEM},
			"certificates of the registry HOST: missing key client.key for client certificate client.cert",
			errdefs.IsUnavailable},
		{"a key without a certificate", false, files{"ca.crt": authorityPEM, "client.key": clientKey},
			"certificates of the registry HOST: missing client certificate client.cert for key client.key",
			errdefs.IsUnavailable},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := &tls.Config{Certificates: []tls.Certificate{server}}
			if test.needsClientCert {
				c.ClientAuth, c.ClientCAs = tls.RequireAndVerifyClientCert, pool
			}

			host := fx.tlsRegistry(t, registry.New(registry.Logger(log.New(io.Discard, "", 0))), c)
			dir := t.TempDir()
			if err := os.Mkdir(filepath.Join(dir, host), 0o700); err != nil {
				t.Fatal(err)
			}

			for n, b := range test.files {
				if err := os.WriteFile(filepath.Join(dir, host, n), b, 0o600); err != nil {
					t.Fatal(err)
				}
			}

			fx.changeRegistries(t, func(r *registries) { r.certsDirs, r.insecureNetworks = []string{dir}, nil })
			ref := host + "/deep/sea:1"
			if err := fx.service.TagImage(t.Context(), "base:test", ref); err != nil {
				t.Fatal(err)
			}

			pushed := fx.service.Push(t.Context(), ref, engine.PushOptions{}, nil)
			if _, err := fx.service.RemoveImage(t.Context(), ref, false); err != nil {
				t.Fatal(err)
			}

			pulled := fx.service.Pull(t.Context(), ref, engine.PullOptions{}, nil)
			_, login := fx.service.Login(t.Context(), &apiregistry.AuthConfig{
				ServerAddress: host,
				Username:      "fish",
				Password:      "water",
			})
			wantErr := strings.NewReplacer("HOST", host, "DIR", dir).Replace(test.wantErr)
			for what, err := range map[string]error{"push": pushed, "pull": pulled, "login": login} {
				if test.class == nil && err != nil ||
					test.class != nil && (err == nil || !test.class(err) || !strings.Contains(err.Error(), wantErr)) {
					t.Errorf("%s: %v; want %q", what, err, wantErr)
				}
			}

			if pulled == nil {
				if _, err := fx.service.RemoveImage(t.Context(), ref, false); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// Only a registry listed as insecure may use plain HTTP or an untrusted certificate.
func TestInsecureRegistries(t *testing.T) {
	fx := sharedFixture(t)
	self, _, _ := newCertificate(t, nil, "somebody else")
	hidden := fx.tlsRegistry(t, registry.New(registry.Logger(log.New(io.Discard, "", 0))),
		&tls.Config{Certificates: []tls.Certificate{self}})
	for what, host := range map[string]string{"plain": fx.registry, "TLS": hidden} {
		t.Run(what, func(t *testing.T) {
			ref := host + "/insecure/sea:1"
			if err := fx.service.TagImage(t.Context(), "base:test", ref); err != nil {
				t.Fatal(err)
			}
			defer func() { _, _ = fx.service.RemoveImage(context.Background(), ref, false) }()

			fx.changeRegistries(t, func(r *registries) {
				r.insecureHosts, r.insecureNetworks = map[string]bool{host: true}, nil
			})
			if err := fx.service.Push(t.Context(), ref, engine.PushOptions{}, nil); err != nil {
				t.Fatal(err)
			}

			if err := fx.service.Pull(t.Context(), ref, engine.PullOptions{}, nil); err != nil {
				t.Error(err)
			}

			fx.changeRegistries(t, func(r *registries) { r.insecureHosts = nil })
			wantErr := "certificate signed by unknown authority"
			if what == "plain" {
				wantErr = "http: server gave HTTP response to HTTPS client (to use the registry " + host +
					" without TLS, add it to insecure-registries)"
			}

			for what, err := range map[string]error{"push": fx.service.Push(t.Context(),
				ref, engine.PushOptions{}, nil),
				"pull": fx.service.Pull(t.Context(), ref, engine.PullOptions{}, nil)} {
				if err == nil || !errdefs.IsUnavailable(err) || !strings.Contains(err.Error(), wantErr) {
					t.Errorf("%s with an untrusted registry: %v", what, err)
				}
			}
		})
	}
}

// Mirrors are tried in order, then docker.io. Only docker.io gets the credentials.
func TestMirrorsFallBack(t *testing.T) {
	fx := sharedFixture(t)
	var mu sync.Mutex
	var asked []string
	whoWasAsked := func() string {
		mu.Lock()
		defer mu.Unlock()
		all := strings.Join(asked, " ")
		asked = nil
		return all
	}

	counted := func(who string, h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			if isManifest(r) && (len(asked) == 0 || asked[len(asked)-1] != who) {
				asked = append(asked, who)
			}
			mu.Unlock()

			if who != "hub" && r.Header.Get("Authorization") != "" {
				t.Errorf("%s was sent credentials", who)
			}

			h.ServeHTTP(w, r)
		})
	}

	quiet := registry.Logger(log.New(io.Discard, "", 0))
	hubStore := registry.New(quiet)
	authority, _, _ := newCertificate(t, nil, "authority")
	server, _, _ := newCertificate(t, &authority, "registry-1.docker.io")
	hub := fx.tlsRegistry(t, counted("hub", &authRegistry{inner: hubStore}),
		&tls.Config{Certificates: []tls.Certificate{server}})
	empty := httptest.NewServer(counted("empty", registry.New(quiet)))
	defer empty.Close()
	portal := httptest.NewServer(counted("portal", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isManifest(r) {
			http.NotFound(w, r)
			return
		}

		_, _ = io.WriteString(w, "<html>welcome to the hotel</html>")
	})))
	defer portal.Close()
	down := httptest.NewServer(nil) // last, or another of these servers could get its port
	down.Close()
	img, err := testImage("of the hub")
	if err != nil {
		t.Fatal(err)
	}

	if _, err := fx.service.Load(t.Context(), dockerArchive("school/hub:1", img)); err != nil {
		t.Fatal(err)
	}

	r, err := newRegistries(&RegistryConfig{Mirrors: []string{down.URL, empty.URL, portal.URL}})
	if err != nil {
		t.Fatal(err)
	}

	r.verifying = docker.DefaultHTTPTransport(&tls.Config{RootCAs: certPool(t, authority)})
	r.verifying.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, hub)
	}
	fx.changeRegistries(t, func(old *registries) { *old = *r })
	auth := &apiregistry.AuthConfig{Username: username, Password: password}
	if err := fx.service.Push(t.Context(), "school/hub:1", engine.PushOptions{Auth: auth}, nil); err != nil {
		t.Fatal(err)
	}

	if got := whoWasAsked(); got != "hub" {
		t.Errorf("push requests: %q", got)
	}

	if _, err := fx.service.RemoveImage(t.Context(), "school/hub:1", false); err != nil {
		t.Fatal(err)
	}

	if err := fx.service.Pull(t.Context(), "school/hub:1", engine.PullOptions{Auth: auth}, nil); err != nil {
		t.Fatal(err)
	}

	if got := whoWasAsked(); !strings.HasPrefix(got, "empty portal hub") {
		t.Errorf("pull requests: %q", got)
	}

	if _, err := fx.service.RemoveImage(t.Context(), "school/hub:1", false); err != nil {
		t.Error(err)
	}

	err = fx.service.Pull(t.Context(), "school/none:1", engine.PullOptions{Auth: auth}, nil)
	if !errdefs.IsNotFound(err) || err.Error() != "manifest for school/none:1 not found: manifest unknown" {
		t.Errorf("missing image: %v", err)
	}
}

func certPool(t *testing.T, c tls.Certificate) *x509.CertPool {
	t.Helper()
	leaf, err := x509.ParseCertificate(c.Certificate[0])
	if err != nil {
		t.Fatal(err)
	}

	p := x509.NewCertPool()
	p.AddCert(leaf)
	return p
}
