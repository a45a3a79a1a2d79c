package images

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-containerregistry/pkg/registry"
	apiregistry "github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/engine"
)

const (
	username, password = "fish", "water"
	identityToken      = "an identity token"
)

// authRegistry is a registry that requires credentials. It is also its own token server.
type authRegistry struct {
	bearer bool // rather than Basic
	noPost bool // the token server supports only GET, not OAuth2
	inner  http.Handler
}

func (d *authRegistry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/token" {
		d.serveToken(w, r)
		return
	}

	u, p, basic := r.BasicAuth()
	token, bearer := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !d.bearer && basic && u == username && p == password || d.bearer && bearer && tokenAllows(token, r) {
		d.inner.ServeHTTP(w, r)
		return
	}

	challenge := `Basic realm="sea"`
	if d.bearer {
		challenge = fmt.Sprintf(`Bearer realm="http://%s/token",service="sea"`, r.Host)
	}

	w.Header().Set("WWW-Authenticate", challenge)
	writeUnauthorized(w, "authentication required")
}

func writeUnauthorized(w http.ResponseWriter, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusUnauthorized)
	_, _ = fmt.Fprintf(w, `{"errors":[{"code":"UNAUTHORIZED","message":%q}]}`, message)
}

// serveToken issues a token to an authenticated client. The token is the list of requested scopes.
func (d *authRegistry) serveToken(w http.ResponseWriter, r *http.Request) {
	_ = r.ParseForm()
	known := false
	switch u, p, basic := r.BasicAuth(); {
	case r.Method == http.MethodPost && d.noPost:
		http.NotFound(w, r)
		return
	case r.PostForm.Get("grant_type") == "refresh_token":
		known = r.PostForm.Get("refresh_token") == identityToken
	case r.Method == http.MethodPost:
		known = r.PostForm.Get("username") == username && r.PostForm.Get("password") == password
	default:
		known = basic && u == username && p == password
	}

	if !known {
		writeUnauthorized(w, "incorrect username or password")
		return
	}

	answer := map[string]string{"access_token": "for:" + strings.Join(r.Form["scope"], " ")}
	if r.Form.Get("access_type") == "offline" || r.Form.Get("offline_token") == "true" {
		answer["refresh_token"] = identityToken
	}

	_ = json.NewEncoder(w).Encode(answer)
}

// tokenAllows reports whether a token's scopes cover the request's repository and action.
func tokenAllows(token string, r *http.Request) bool {
	scopes, ok := strings.CutPrefix(token, "for:")
	repo, action, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/v2/"), "/")
	if !ok || repo == "" {
		return ok
	}

	name, _, _ := strings.Cut(action, "/")
	want := "pull"
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		want = "push"
	}

	return slices.ContainsFunc(strings.Fields(scopes), func(s string) bool {
		rest, ok := strings.CutPrefix(s, "repository:"+repo+"/"+name+":")
		return ok && slices.Contains(strings.Split(rest, ","), want)
	})
}

// serve starts the registry and returns its address.
func (d *authRegistry) serve(t *testing.T) (host string) {
	t.Helper()
	if d.inner == nil {
		d.inner = registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	}

	srv := httptest.NewServer(d)
	t.Cleanup(srv.Close)
	return srv.Listener.Addr().String()
}

func TestLogin(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)
	basic, bearer, old := (&authRegistry{}).serve(t), (&authRegistry{bearer: true}).serve(t), (&authRegistry{
		bearer: true,
		noPost: true,
	}).serve(t)
	notRegistry := httptest.NewServer(http.NotFoundHandler())
	defer notRegistry.Close()
	closed := httptest.NewServer(http.NotFoundHandler())
	closed.Close()
	right, wrong := apiregistry.AuthConfig{Username: username, Password: password}, apiregistry.AuthConfig{
		Username: username,
		Password: "air",
	}

	for _, test := range []struct {
		name, at string
		auth     apiregistry.AuthConfig
		token    string
		wantErr  string
		class    func(error) bool
	}{
		{"a password", basic, right, "", "", nil},
		{"a password as an URL's", "http://" + basic + "/v1/", right, "", "", nil},
		{"a wrong password", basic, wrong, "", "login attempt to https://HOST/v2/ failed with status: 401 Unauthorized",
			errdefs.IsUnauthorized},
		{"nobody", basic, apiregistry.AuthConfig{}, "",
			"login attempt to https://HOST/v2/ failed with status: 401 Unauthorized", errdefs.IsUnauthorized},
		{"a token for a password", bearer, right, identityToken, "", nil},
		{"a token for an identity token", bearer, apiregistry.AuthConfig{IdentityToken: identityToken},
			identityToken, "", nil},
		{"an older token server", old, right, identityToken, "", nil},
		{"no token for a wrong password", bearer, wrong, "",
			`Get "https://HOST/v2/": unauthorized: incorrect username or password`, errdefs.IsUnauthorized},
		{"no token of an older server", old, wrong, "",
			`Get "https://HOST/v2/": unauthorized: incorrect username or password`, errdefs.IsUnauthorized},
		{"no token for a wrong identity", bearer, apiregistry.AuthConfig{IdentityToken: "x"}, "",
			`Get "https://HOST/v2/": unauthorized: incorrect username or password`, errdefs.IsUnauthorized},
		{"no registry", notRegistry.Listener.Addr().String(), right, "",
			"login attempt to https://HOST/v2/ failed with status: 404 Not Found", errdefs.IsUnavailable},
		{"nothing there", closed.Listener.Addr().String(), right, "",
			`Get "https://HOST/v2/": dial tcp HOST: connect: connection refused`, errdefs.IsUnavailable},
		{"invalid address", "a b", right, "", `unable to parse server address: "https://a b"`,
			errdefs.IsInvalidArgument},
	} {
		t.Run(test.name, func(t *testing.T) {
			test.auth.ServerAddress = test.at
			token, err := fx.service.Login(t.Context(), &test.auth)
			wantErr := strings.ReplaceAll(test.wantErr, "HOST", test.at)
			switch {
			case test.class == nil:
				if err != nil || token != test.token {
					t.Errorf("token %q, %v; want %q", token, err, test.token)
				}
			case err == nil || err.Error() != wantErr || !test.class(err):
				t.Errorf("error %v; want %s", err, wantErr)
			}
		})
	}
}

func TestLoginHost(t *testing.T) {
	for address, want := range map[string]string{"": "docker.io", "https://index.docker.io/v1/": "docker.io",
		"registry-1.docker.io": "docker.io", "docker.io": "docker.io",
		"reg.test": "reg.test", "reg.test:5000": "reg.test:5000", "http://reg.test/v1/": "reg.test", "https://[::1]:5000": "[::1]:5000"} {
		if got, err := loginHost(address); err != nil || got != want {
			t.Errorf("%q is %q, %v; want %q", address, got, err, want)
		}
	}
}

// TestCredentials pulls and pushes with each kind of credentials. They must not follow a redirect to another host.
func TestCredentials(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)
	for _, bearer := range []bool{false, true} {
		t.Run(fmt.Sprintf("bearer=%v", bearer), func(t *testing.T) {
			plain := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
			var elsewhere atomic.Bool
			blobServer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				elsewhere.Store(true)
				if r.Header.Get("Authorization") != "" {
					t.Error("the credentials went to another host")
				}

				plain.ServeHTTP(w, r)
			}))
			defer blobServer.Close()
			host := (&authRegistry{bearer: bearer, inner: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if isBlob(r) {
					http.Redirect(w, r, (&url.URL{
						Scheme: "http",
						Host:   strings.Replace(blobServer.Listener.Addr().String(), "127.0.0.1", "localhost", 1),
						Path:   r.URL.Path,
					}).String(), http.StatusTemporaryRedirect)
					return
				}

				plain.ServeHTTP(w, r)
			})}).serve(t)
			ref := host + "/deep/sea:1"
			img, err := testImage(fmt.Sprint("behind a door ", bearer)) // a unique top layer, deleted with the image
			if err != nil {
				t.Fatal(err)
			}

			if _, err := fx.service.Load(t.Context(), dockerArchive(ref, img)); err != nil {
				t.Fatal(err)
			}

			right := &apiregistry.AuthConfig{Username: username, Password: password}
			bad := map[string]*apiregistry.AuthConfig{"none": nil, "wrong": {
				Username: username,
				Password: "air",
			}, "wrong token": {RegistryToken: "x"}}
			for what, auth := range bad {
				err := fx.service.Push(t.Context(), ref, engine.PushOptions{Auth: auth}, nil)
				if !errdefs.IsUnauthorized(err) ||
					!strings.HasPrefix(err.Error(),
						"push access denied, repository does not exist or may require authorization: ") {
					t.Errorf("push, credentials %s: %v", what, err)
				}
			}

			if err := fx.service.Push(t.Context(), ref, engine.PushOptions{Auth: right}, nil); err != nil {
				t.Fatal(err)
			}

			if _, err := fx.service.RemoveImage(t.Context(), ref, false); err != nil {
				t.Fatal(err)
			}

			for what, auth := range bad {
				err := fx.service.Pull(t.Context(), ref, engine.PullOptions{Auth: auth}, nil)
				if !errdefs.IsNotFound(err) ||
					!strings.HasPrefix(err.Error(), "pull access denied for "+host+
						"/deep/sea, repository does not exist or may require 'docker login': ") {
					t.Errorf("pull, credentials %s: %v", what, err)
				}

				if _, err := fx.service.Distribution(t.Context(), ref, auth); err == nil {
					t.Errorf("distribution, credentials %s: no error", what)
				}
			}

			good := []*apiregistry.AuthConfig{right}
			if bearer {
				good = append(good, &apiregistry.AuthConfig{IdentityToken: identityToken},
					&apiregistry.AuthConfig{RegistryToken: "for:repository:deep/sea:pull"})
			} else {
				good = append(good, &apiregistry.AuthConfig{Auth: "ZmlzaDp3YXRlcg=="}) // the form in config.json
			}

			for _, auth := range good {
				if _, err := fx.service.Distribution(t.Context(), ref, auth); err != nil {
					t.Errorf("distribution with %+v: %v", auth, err)
				}

				for _, o := range []engine.PullOptions{{Auth: auth}, {Auth: auth, AllTags: true}} {
					if err := fx.service.Pull(t.Context(), ref, o, nil); err != nil {
						t.Errorf("pull with %+v: %v", o, err)
					}
				}

				if _, err := fx.service.RemoveImage(t.Context(), ref, false); err != nil {
					t.Error(err)
				}
			}

			if !elsewhere.Load() {
				t.Error("no layer was fetched")
			}
		})
	}
}
