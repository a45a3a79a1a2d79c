package web_test

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/api/console/web"
)

func get(path string, header http.Header) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodGet, path, nil)
	r.Header = header
	w := httptest.NewRecorder()
	web.Handler().ServeHTTP(w, r)
	return w
}

func TestEachPageHasItsOwnNonce(t *testing.T) {
	first, second := get("/", nil), get("/", nil)
	nonce := regexp.MustCompile(`'nonce-(\w+)'`).FindStringSubmatch(first.Header().Get("Content-Security-Policy"))
	if nonce == nil || !strings.Contains(first.Body.String(), nonce[1]) {
		t.Fatalf("the policy's nonce %q is not in the page:\n%s", nonce, first.Body)
	}
	if strings.Contains(second.Body.String(), nonce[1]) {
		t.Error("two pages have the same nonce")
	}
}

func TestAssets(t *testing.T) {
	plain := get("/assets/icon.svg", nil)
	if !strings.HasPrefix(plain.Body.String(), "<svg") || plain.Header().Get("Content-Type") != "image/svg+xml" {
		t.Errorf("without gzip: %v %q", plain.Header(), plain.Body)
	}

	header := http.Header{"Accept-Encoding": {"gzip, br"}}
	compressed := get("/assets/icon.svg", header)
	if compressed.Header().Get("Content-Encoding") != "gzip" || compressed.Body.Len() >= plain.Body.Len() {
		t.Errorf("with gzip: %v %q", compressed.Header(), compressed.Body)
	}

	header.Set("If-None-Match", compressed.Header().Get("ETag"))
	for path, want := range map[string]int{
		"/assets/icon.svg": http.StatusNotModified,
		"/assets/main.js":  http.StatusOK,
		"/assets/none.js":  http.StatusNotFound,
		"/src/main.tsx":    http.StatusNotFound,
	} {
		if got := get(path, header).Code; got != want {
			t.Errorf("%s: status %d, want %d", path, got, want)
		}
	}
}
