package images

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/engine"
)

func TestCredentialsGoOnlyToTheirRegistry(t *testing.T) {
	var received atomic.Bool
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			received.Store(true)
		}

		w.Header().Set("WWW-Authenticate", `Basic realm="sea"`)
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer srv.Close()
	redirect := httptest.NewServer(http.RedirectHandler(srv.URL, http.StatusTemporaryRedirect))
	defer redirect.Close()

	r, err := newRegistries(&RegistryConfig{})
	noError(t, err)
	sends := func(via *httptest.Server, auth registry.AuthConfig) bool {
		_, _, _ = r.resolver(&auth, nil).Resolve(t.Context(), via.Listener.Addr().String()+"/sea:1")
		return received.Swap(false)
	}

	for address, want := range map[string]bool{"": true, srv.URL + "/v2/": true, redirect.URL: false, "other.test": false, "%": false} {
		for _, auth := range []registry.AuthConfig{{Username: username, Password: password}, {RegistryToken: "token"}} {
			auth.ServerAddress = address
			if got := sends(srv, auth); got != want {
				t.Errorf("%+v: sent is %v", auth, got)
			}
		}
	}

	if sends(redirect, registry.AuthConfig{Username: username, Password: password}) {
		t.Error("the target of a redirect got the password")
	}
	if !isAuthFor(&registry.AuthConfig{ServerAddress: "https://index.docker.io/v1/"},
		dockerIO, defaultHost(dockerIO).Host) {
		t.Error("Docker Hub does not get its credentials")
	}
}

// A mirror in hosts.toml serves a registry that is down, even though it fails on its first blob.
func TestHostsFile(t *testing.T) {
	fx := sharedFixture(t)
	var blobs atomic.Int32
	mirrored, _ := fx.hostileRegistry(t, func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
		if isBlob(r) && blobs.Add(1) == 1 {
			w.WriteHeader(http.StatusBadGateway)
			return true
		}
		return false
	})
	mirror, repo, _ := strings.Cut(mirrored, "/")

	down := httptest.NewServer(nil)
	defer down.Close()
	origin := down.Listener.Addr().String()
	dir := filepath.Join(t.TempDir(), origin)
	noError(t, os.Mkdir(dir, 0o700))
	fx.changeRegistries(t, func(r *registries) { r.certsDirs = []string{filepath.Dir(dir)} })

	for _, settings := range []string{"", "skip_verify = true"} {
		noError(t, os.WriteFile(filepath.Join(dir, "hosts.toml"),
			fmt.Appendf(nil, "[host.'http://%s']\n%s", mirror, settings), 0o600))
		noError(t, fx.service.Pull(t.Context(), origin+"/"+repo, engine.PullOptions{AllTags: true}, nil))
		_, err := fx.service.RemoveImage(t.Context(), origin+"/"+repo, false)
		noError(t, err)
	}
}

func TestMirrorPaths(t *testing.T) {
	for path, want := range map[string]string{"": "/v2", "/v2": "/v2", "/v2/": "/v2", "/hub/": "/hub/v2"} {
		r, err := newRegistries(&RegistryConfig{Mirrors: []string{"https://mirror.test" + path}})
		noError(t, err)
		if got := r.hubMirrors()[0].Path; got != want {
			t.Errorf("%q: %q; want %q", path, got, want)
		}
	}
}
