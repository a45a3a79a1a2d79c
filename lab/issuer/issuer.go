// Package issuer stands in for GitHub Actions and GitLab as issuers of ID tokens, with the endpoints and claims that
// their documents describe. On request it signs people in too. It listens on one given address, and connects to nothing.
package issuer

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// Claims holds the claims of an ID token.
type Claims map[string]any

// With returns the claims with some replaced.
func (c Claims) With(changes Claims) Claims {
	changed := maps.Clone(c)
	maps.Copy(changed, changes)
	return changed
}

// GitHubJob returns the claims of a push to main of acme/shop, whose ID is 74. All values are strings.
func GitHubJob() Claims {
	return Claims{
		"sub":                 "repo:acme/shop:ref:refs/heads/main",
		"repository":          "acme/shop",
		"repository_id":       "74",
		"repository_owner":    "acme",
		"repository_owner_id": "65",
		"event_name":          "push",
		"ref":                 "refs/heads/main",
		"ref_type":            "branch",
		"run_id":              "1001",
		"run_attempt":         "1",
		"workflow_ref":        "acme/shop/.github/workflows/deploy.yml@refs/heads/main",
	}
}

// GitLabJob returns the claims of a push to the protected main of acme/shop, whose ID is 42. IDs and flags are strings,
// except for the runner's ID.
func GitLabJob() Claims {
	return Claims{
		"sub":             "project_path:acme/shop:ref_type:branch:ref:main",
		"namespace_id":    "72",
		"project_id":      "42",
		"project_path":    "acme/shop",
		"pipeline_id":     "574",
		"pipeline_source": "push",
		"job_id":          "302",
		"ref":             "main",
		"ref_path":        "refs/heads/main",
		"ref_type":        "branch",
		"ref_protected":   "true",
		"runner_id":       1,
	}
}

// firstKey is shared, since an RSA key takes long to make.
var firstKey = sync.OnceValue(newKey)

func newKey() *jose.JSONWebKey {
	key, _ := rsa.GenerateKey(rand.Reader, 2048) // it fails only for other sizes
	return &jose.JSONWebKey{
		Key:       key,
		KeyID:     rand.Text(),
		Algorithm: string(jose.RS256),
		Use:       "sig",
	}
}

// Issuer is a running issuer. It is safe for concurrent use.
type Issuer struct {
	URL string
	// CACert is its certificate, in PEM.
	CACert string
	// Requests counts the requests for its documents and keys, and IsDown makes them fail.
	Requests atomic.Int32
	IsDown   atomic.Bool

	server *http.Server
	key    atomic.Pointer[jose.JSONWebKey]
	jobs   sync.Map // the claims of GitHub's jobs, by their request tokens
	person atomic.Pointer[Claims]
}

// Start serves HTTPS on a free port of the address. The caller must close the issuer.
func Start(addr netip.Addr) (*Issuer, error) {
	cert, err := selfSign(addr)
	if err != nil {
		return nil, err
	}

	l, err := net.Listen("tcp", netip.AddrPortFrom(addr, 0).String())
	if err != nil {
		return nil, err
	}

	i := &Issuer{URL: "https://" + l.Addr().String()}
	i.CACert = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]}))
	i.key.Store(firstKey())

	mux := http.NewServeMux()
	mux.Handle("GET /.well-known/openid-configuration", i.serveDocument(i.describe))
	mux.Handle("GET /.well-known/jwks", i.serveDocument(i.listKeys))
	mux.HandleFunc("GET /idtoken", i.serveRunner)
	mux.HandleFunc("GET /authorize", i.serveConsent)
	mux.HandleFunc("POST /token", i.serveToken)
	i.server = &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute, ErrorLog: log.New(io.Discard, "", 0)}

	go i.server.Serve(tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{cert}}))
	return i, nil
}

// Close stops the issuer.
func (i *Issuer) Close() { i.server.Close() }

// Rotate replaces the signing key.
func (i *Issuer) Rotate() { i.key.Store(newKey()) }

// Sign returns a job's ID token for an audience, as GitLab puts it into a variable. It lasts five minutes.
func (i *Issuer) Sign(job Claims, audience string) string {
	now := time.Now().Unix()
	standard := Claims{
		"iss": i.URL,
		"aud": audience,
		"jti": rand.Text(),
		"iat": now,
		"nbf": now - 5,
		"exp": now + 300,
	}

	key := jose.SigningKey{Algorithm: jose.RS256, Key: i.key.Load()}
	signer, _ := jose.NewSigner(key, new(jose.SignerOptions).WithType("JWT")) // the key is valid
	token, _ := jwt.Signed(signer).Claims(map[string]any(standard.With(job))).Serialize()
	return token
}

// RunnerVariables returns the environment by which a job on GitHub asks for its ID tokens.
func (i *Issuer) RunnerVariables(job Claims) []string {
	requestToken := rand.Text()
	i.jobs.Store(requestToken, job)
	return []string{
		"ACTIONS_ID_TOKEN_REQUEST_URL=" + i.URL + "/idtoken?api-version=2.0",
		"ACTIONS_ID_TOKEN_REQUEST_TOKEN=" + requestToken,
	}
}

func (i *Issuer) serveRunner(w http.ResponseWriter, r *http.Request) {
	var scheme, requestToken string
	_, _ = fmt.Sscan(r.Header.Get("Authorization"), &scheme, &requestToken)
	job, ok := i.jobs.Load(requestToken)
	if !ok {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}

	_ = json.NewEncoder(w).Encode(Claims{"value": i.Sign(job.(Claims), r.FormValue("audience"))})
}

func (i *Issuer) serveDocument(document func() any) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		i.Requests.Add(1)
		if i.IsDown.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}

		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(document())
	}
}

// describe returns the discovery document. Like GitHub's, it has no endpoints for people, until [Issuer.SignInAs].
func (i *Issuer) describe() any {
	document := Claims{
		"issuer":                                i.URL,
		"jwks_uri":                              i.URL + "/.well-known/jwks",
		"response_types_supported":              []string{"id_token"},
		"id_token_signing_alg_values_supported": []string{"RS256"},
	}
	if i.person.Load() != nil {
		document["authorization_endpoint"], document["token_endpoint"] = i.URL+"/authorize", i.URL+"/token"
	}
	return document
}

func (i *Issuer) listKeys() any {
	return jose.JSONWebKeySet{Keys: []jose.JSONWebKey{i.key.Load().Public()}}
}

func selfSign(addr netip.Addr) (tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}

	template := &x509.Certificate{IPAddresses: []net.IP{addr.AsSlice()}, NotAfter: time.Now().Add(24 * time.Hour)}
	template.Subject.CommonName = "issuer for tests"
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}
