package images

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

const lookupConfig = `{"os":"linux","architecture":"amd64","config":{"Volumes":{"/data":{}}}}`

// lookupRegistry has one image, under every name.
type lookupRegistry struct {
	host      string
	downloads atomic.Int64
	isClosed  atomic.Bool // it refuses everybody
}

// startLookupRegistry serves lookupConfig, and a manifest that describes it with these JSON fields.
func startLookupRegistry(t *testing.T, configFields string) *lookupRegistry {
	t.Helper()
	reg := &lookupRegistry{}
	manifest := fmt.Sprintf(`{"schemaVersion":2,"config":{"size":%d,%s}}`, len(lookupConfig), configFields)

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if reg.isClosed.Load() {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		if r.Method == http.MethodGet {
			reg.downloads.Add(1)
		}

		body := lookupConfig
		if path.Base(path.Dir(r.URL.Path)) == "manifests" {
			body = manifest
			w.Header().Set("Content-Type", ocispec.MediaTypeImageManifest)
		}
		w.Header().Set("Docker-Content-Digest", digest.FromString(body).String())
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(body))
	}))
	t.Cleanup(server.Close)

	reg.host = server.Listener.Addr().String()
	return reg
}

func TestLookupsDownloadAManifestOnce(t *testing.T) {
	s := sharedFixture(t).service
	reg := startLookupRegistry(t, fmt.Sprintf(`"digest":%q`, digest.FromString(lookupConfig)))

	found, err := s.Distribution(t.Context(), reg.host+"/app:1", nil)
	if err != nil {
		t.Fatal(err)
	}

	pinned := reg.host + "/app:1@" + found.Descriptor.Digest.String()
	volumes, err := s.DeclaredVolumes(t.Context(), pinned, nil)
	if err != nil || !slices.Equal(volumes, []string{"/data"}) {
		t.Errorf("volumes %q, %v; want /data", volumes, err)
	}
	if n := reg.downloads.Swap(0); n != 2 {
		t.Errorf("%d downloads; want one of the manifest and one of the config", n)
	}

	_, err = s.Distribution(t.Context(), reg.host+"/other:1", nil)
	if n := reg.downloads.Load(); err != nil || n != 2 {
		t.Errorf("another repository: %d downloads, %v; want 2 of its own", n, err)
	}

	reg.isClosed.Store(true)
	if _, err := s.DeclaredVolumes(t.Context(), pinned, nil); err == nil {
		t.Error("a lookup succeeded although the registry refuses it")
	}
}

func TestLookupsAskOnlyTheRegistry(t *testing.T) {
	s := sharedFixture(t).service
	other := startLookupRegistry(t, "")
	reg := startLookupRegistry(t,
		fmt.Sprintf(`"digest":%q,"urls":["http://%s/config"]`, digest.FromString(lookupConfig), other.host))

	if _, err := s.Distribution(t.Context(), reg.host+"/app:1", nil); err != nil {
		t.Error(err)
	}
	if n := other.downloads.Load(); n > 0 {
		t.Errorf("%d downloads from a server that the manifest names", n)
	}
}
