package images

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"shoal.dev/shoal/internal/engine"
)

// hostileRegistry starts a registry with one random image. intercept sees each request first and returns true if it
// has responded; honest is the real registry.
func (fx *fixture) hostileRegistry(
	t *testing.T,
	intercept func(w http.ResponseWriter, r *http.Request, honest http.Handler) bool,
) (ref string, img v1.Image) {
	t.Helper()
	inner := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	var armed atomic.Bool
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if armed.Load() && intercept(w, r, inner) {
			return
		}

		inner.ServeHTTP(w, r)
	}))
	t.Cleanup(srv.Close)
	t.Cleanup(srv.CloseClientConnections) // unblocks hanging handlers
	img, err := random.Image(300_000, 2)
	if err != nil {
		t.Fatal(err)
	}

	ref = srv.Listener.Addr().String() + "/sea/monster:1"
	n, err := name.ParseReference(ref, name.Insecure)
	if err != nil {
		t.Fatal(err)
	}

	if err := remote.Write(n, img); err != nil {
		t.Fatal(err)
	}

	armed.Store(true)
	return ref, img
}

// setStallTimeout overrides the stall timeout for the rest of the test.
func (fx *fixture) setStallTimeout(t *testing.T, d time.Duration) {
	t.Helper()
	fx.changeRegistries(t, func(r *registries) { r.stallTimeout = d })
}

// resourceCounts counts the resources that a transfer might leak.
type resourceCounts struct{ Ingests, Leases, Goroutines int }

func (fx *fixture) countResources(t *testing.T) resourceCounts {
	t.Helper()
	ctx := fx.service.withNamespace(context.Background())
	ingests, err := fx.service.client.ContentStore().ListStatuses(ctx)
	if err != nil {
		t.Fatal(err)
	}

	ls, err := fx.service.client.LeasesService().List(ctx)
	if err != nil {
		t.Fatal(err)
	}

	return resourceCounts{len(ingests), len(ls), runtime.NumGoroutine()}
}

// checkLeaks fails the test if it leaves ingests, leases or goroutines.
func (fx *fixture) checkLeaks(t *testing.T) {
	t.Helper()
	before := fx.countResources(t)
	t.Cleanup(func() {
		fx.service.registries.verifying.CloseIdleConnections()
		fx.service.registries.skipVerify.CloseIdleConnections()
		var after resourceCounts
		if !poll(10*time.Second, func() bool {
			fx.service.registries.skipVerify.CloseIdleConnections()
			// containerd spaces its own collections at 1000 times their duration, which is too long on a slow disk.
			if err := fx.service.CollectGarbage(fx.service.withNamespace(context.Background())); err != nil {
				return false
			}

			after = fx.countResources(t)
			return after.Ingests <= before.Ingests && after.Leases <= before.Leases &&
				after.Goroutines <= before.Goroutines+2
		}) {
			t.Errorf("left behind: before %+v, after %+v", before, after)
		}
	})
}

func isBlob(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/blobs/")
}
func isManifest(r *http.Request) bool { return strings.Contains(r.URL.Path, "/manifests/") }

// hang blocks until the client disconnects.
func hang(r *http.Request) { <-r.Context().Done() }

func TestHostileRegistry(t *testing.T) {
	fx := sharedFixture(t)
	const limit = 20 * time.Second // only reached if a pull hangs
	silent := "has been silent for 300ms"
	for _, test := range []struct {
		name      string
		intercept func(w http.ResponseWriter, r *http.Request, honest http.Handler) bool
		wantErr   string // REF stands for the reference, HOST for the registry
		class     func(error) bool
	}{
		{"never answers", func(_ http.ResponseWriter, r *http.Request, _ http.Handler) bool { hang(r); return true },
			"cannot pull REF: .*HOST " + silent, errdefs.IsUnavailable},
		{"hangs in the middle of a layer", func(w http.ResponseWriter, r *http.Request, honest http.Handler) bool {
			if !isBlob(r) {
				return false
			}

			sendPart(w, r, honest, 0.5)
			hang(r)
			return true
		}, "cannot pull REF: .*HOST " + silent, errdefs.IsUnavailable},
		{"always cuts off", func(w http.ResponseWriter, r *http.Request, honest http.Handler) bool {
			if !isBlob(r) {
				return false
			}

			sendPart(w, r, honest, 0)
			panic(http.ErrAbortHandler)
		}, "cannot pull REF: ", errdefs.IsUnavailable},
		{"sends another blob", func(w http.ResponseWriter, r *http.Request, honest http.Handler) bool {
			if !isBlob(r) {
				return false
			}

			rec := httptest.NewRecorder()
			honest.ServeHTTP(rec, r)
			b := rec.Body.Bytes()
			b[len(b)/2] ^= 1
			_, _ = w.Write(b)
			return true
		}, "cannot pull REF: .*unexpected commit digest", errdefs.IsUnavailable},
		{"sends more than it says", func(w http.ResponseWriter, r *http.Request, honest http.Handler) bool {
			if !isBlob(r) {
				return false
			}

			w.WriteHeader(http.StatusOK)
			for junk := make([]byte, 64<<10); ; {
				if _, err := w.Write(junk); err != nil {
					return true
				}
			}
		}, "cannot pull REF: ", errdefs.IsUnavailable},
		{"another manifest than it says", func(w http.ResponseWriter, r *http.Request, honest http.Handler) bool {
			if !isManifest(r) || r.Method != http.MethodGet {
				return false
			}

			_, _ = io.WriteString(w, `{"schemaVersion":2}`)
			return true
		}, "cannot pull REF: ", errdefs.IsUnavailable},
		{"a huge manifest", func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
			if !isManifest(r) {
				return false
			}

			h := w.Header()
			h.Set("Content-Type", "application/vnd.oci.image.manifest.v1+json")
			h.Set("Docker-Content-Digest", "sha256:"+strings.Repeat("a", 64))
			h.Set("Content-Length", fmt.Sprint(1<<33))
			if r.Method == http.MethodGet {
				junk := make([]byte, 64<<10)
				for {
					if _, err := w.Write(junk); err != nil {
						return true
					}
				}
			}

			return true
		}, "cannot pull REF: .*the registry HOST sent a manifest of more than 4393216 bytes, which is the limit",
			errdefs.IsUnavailable},
		{"a manifest that does not end", func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
			if !isManifest(r) {
				return false
			}

			w.Header().Set("Content-Type", "application/vnd.oci.image.manifest.v1+json")
			if r.Method != http.MethodGet {
				return true
			}

			for junk := make([]byte, 64<<10); ; {
				if _, err := w.Write(junk); err != nil {
					return true
				}
			}
		}, "cannot pull REF: .*the registry HOST sent a manifest of more than 4393216 bytes, which is the limit",
			errdefs.IsUnavailable},
		{"too many requests", func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
			w.WriteHeader(http.StatusTooManyRequests)
			_, _ = io.WriteString(w,
				`{"errors":[{"code":"TOOMANYREQUESTS","message":"You have reached your pull rate limit."}]}`)
			return true
		}, "cannot pull REF: .*429 Too Many Requests.*run 'shoal registry login HOST'", errdefs.IsUnavailable},
		{"broken", func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
			http.Error(w, "out of fish", http.StatusInternalServerError)
			return true
		}, "cannot pull REF: .*500 Internal Server Error", errdefs.IsUnavailable},
		{"never satisfied with a token", func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
			if r.URL.Path == "/token" {
				_ = json.NewEncoder(w).Encode(map[string]string{"token": "t"})
				return true
			}

			w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+r.Host+`/token",service="x"`)
			http.Error(w, `{"errors":[{"code":"UNAUTHORIZED"}]}`, http.StatusUnauthorized)
			return true
		}, "pull access denied for REPO, repository does not exist or may require 'docker login'", errdefs.IsNotFound},
		{"redirects for ever", func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
			http.Redirect(w, r, r.URL.Path, http.StatusTemporaryRedirect)
			return true
		}, "cannot pull REF: .*stopped after 10 redirects", errdefs.IsUnavailable},
		{"nonsense", func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
			_, _ = io.WriteString(w, "<html>welcome to the hotel</html>")
			return true
		}, "cannot pull REF: .*the registry HOST sent a web page instead of a manifest", errdefs.IsUnavailable},
		{"schema 1", func(w http.ResponseWriter, _ *http.Request, _ http.Handler) bool {
			w.Header().Set("Content-Type", "application/vnd.docker.distribution.manifest.v1+prettyjws")
			return true
		}, "cannot pull REF: .*schema 1 is not supported", errdefs.IsInvalidArgument},
		{"schema 1 as plain text", func(w http.ResponseWriter, _ *http.Request, _ http.Handler) bool {
			w.Header().Set("Content-Type", "text/plain")
			_, _ = io.WriteString(w, `{"schemaVersion":1}`)
			return true
		}, "cannot pull REF: .*schema 1 is not supported", errdefs.IsInvalidArgument},
		{"something else", func(w http.ResponseWriter, r *http.Request, _ http.Handler) bool {
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, "{}")
			return true
		}, "cannot pull REF: the registry sent application/json instead of a manifest", errdefs.IsUnavailable},
	} {
		t.Run(test.name, func(t *testing.T) {
			if strings.HasSuffix(test.wantErr, silent) { // the other cases must outlast a busy machine
				fx.setStallTimeout(t, 300*time.Millisecond)
			}

			fx.checkLeaks(t)
			ref, _ := fx.hostileRegistry(t, test.intercept)
			host, _, _ := strings.Cut(ref, "/")
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			err := fx.service.Pull(ctx, ref, engine.PullOptions{}, nil)
			if ctx.Err() != nil {
				t.Fatalf("the pull went on until its context ended: %v", err)
			}

			wantErr := strings.NewReplacer("REF", ref, "REPO", strings.TrimSuffix(ref, ":1"),
				"HOST", host).Replace(test.wantErr)
			if err == nil || !test.class(err) || !inOrder(err.Error(), strings.Split(wantErr, ".*")) {
				t.Errorf("error %v; want %q", err, wantErr)
			}

			if _, err := fx.service.InspectImage(t.Context(), ref, nil); !errdefs.IsNotFound(err) {
				t.Errorf("the image was partly stored: %v", err)
			}
		})
	}
}

// inOrder reports whether s contains all parts in order.
func inOrder(s string, parts []string) bool {
	for _, p := range parts {
		i := strings.Index(s, p)
		if i < 0 {
			return false
		}
		s = s[i+len(p):]
	}
	return true
}

// sendPart announces the full response of honest but sends only the given fraction of its body.
func sendPart(w http.ResponseWriter, r *http.Request, honest http.Handler, part float64) {
	rec := httptest.NewRecorder()
	honest.ServeHTTP(rec, r)
	b := rec.Body.Bytes()
	w.Header().Set("Content-Length", fmt.Sprint(len(b)))
	w.WriteHeader(rec.Code)
	_, _ = w.Write(b[:int(float64(len(b))*part)])
	_ = http.NewResponseController(w).Flush()
}

// A canceled pull returns at once and leaks nothing, even if the registry hangs.
func TestPullEndsWithItsContext(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)
	waits := make(chan struct{}, 8)
	ref, _ := fx.hostileRegistry(t, func(_ http.ResponseWriter, r *http.Request, _ http.Handler) bool {
		if !isBlob(r) {
			return false
		}

		waits <- struct{}{}
		hang(r)
		return true
	})

	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- fx.service.Pull(ctx, ref, engine.PullOptions{}, nil) }()
	<-waits
	cancel()
	select {
	case err := <-done:
		if !errors.Is(err, context.Canceled) {
			t.Errorf("error %v", err)
		}
	case <-time.After(engine.StallTimeout / 2):
		t.Fatal("the pull is still running")
	}
}

// An interrupted layer download resumes with a Range request.
func TestPullResumes(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)
	var cuts, ranges atomic.Int32
	ref, _ := fx.hostileRegistry(t, func(w http.ResponseWriter, r *http.Request, honest http.Handler) bool {
		if !isBlob(r) {
			return false
		}

		if r.Header.Get("Range") != "" {
			ranges.Add(1)
			whole := httptest.NewRecorder()
			plain := r.Clone(r.Context())
			plain.Header.Del("Range")
			honest.ServeHTTP(whole, plain)
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(whole.Body.Bytes()))
			return true
		}

		if cuts.Add(1) > 2 {
			return false
		}

		sendPart(w, r, honest, 0.5)
		panic(http.ErrAbortHandler)
	})

	err := fx.service.Pull(t.Context(), ref, engine.PullOptions{}, nil)
	// Random layers may fail to unpack. Such an error still proves that the download finished.
	if err != nil && !strings.Contains(err.Error(), "unpack") && !strings.Contains(err.Error(), "extract") &&
		!strings.Contains(err.Error(), "tar") {
		t.Errorf("pull: %v", err)
	}

	if cuts.Load() < 1 || ranges.Load() == 0 {
		t.Errorf("%d dropped connections, %d range requests; want at least one of each", cuts.Load(), ranges.Load())
	}

	if err == nil {
		if _, err := fx.service.RemoveImage(t.Context(), ref, true); err != nil {
			t.Error(err)
		}
	}
}

// A push to an unresponsive registry times out.
func TestPushStalls(t *testing.T) {
	fx := sharedFixture(t)
	fx.setStallTimeout(t, 300*time.Millisecond)
	fx.checkLeaks(t)
	srv := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { hang(r) }))
	defer srv.Close()
	defer srv.CloseClientConnections()
	ref := srv.Listener.Addr().String() + "/deep/sea:1"
	if err := fx.service.TagImage(t.Context(), "base:test", ref); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = fx.service.RemoveImage(context.Background(), ref, false) }()

	err := fx.service.Push(t.Context(), ref, engine.PushOptions{}, nil)
	if !errdefs.IsUnavailable(err) || !inOrder(err.Error(),
		[]string{"cannot push " + ref, srv.Listener.Addr().String() + " has been silent for 300ms"}) {
		t.Errorf("push: %v", err)
	}
}
