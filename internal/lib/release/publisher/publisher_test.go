package publisher

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const testKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"

func TestEmbeddedFile(t *testing.T) {
	p, err := parse(embedded)
	if err != nil {
		t.Fatal(err)
	}
	if p.Site != "" && (!strings.HasPrefix(p.Site, "https:") || len(p.Keys) < 2) {
		t.Errorf("got %s and %d keys, want https, a key and a spare", p.Site, len(p.Keys))
	}
}

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"# nothing\r\n": "site  with 0 keys",
		"site https://a.test/b/\r\nkey " + testKey + " a b\nkey " + testKey: "site https://a.test/b with 2 keys",
		"site a.test":                              "line 1: the site is not",
		"site ftp://a.test":                        "line 1: the site is not",
		"site https://user:secret@a.test":          "line 1: the site is not",
		"site https://a.test\nsite https://b.test": "line 2: expected one",
		"key ssh-ed25519 AAAA":                     "a .pub file",
		"key cert-authority " + testKey:            "a .pub file",
		testKey:                                    "line 1: expected",
	} {
		p, err := parse(text)
		if got := fmt.Sprintf("site %s with %d keys, %v", p.Site, len(p.Keys), err); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("site https://a.test/\nkey " + testKey)
	f.Add(strings.Repeat("aB", 32) + " *dir/file\r\n")
	f.Fuzz(func(t *testing.T, text string) {
		p, err := parse(text)
		if err == nil && p.Verify([]byte(text), []byte(text)) == nil {
			t.Error("a text passes for its own signature")
		}

		for name, sum := range ParseChecksums([]byte(text)) {
			if name == "" || len(sum) != 64 {
				t.Errorf("got %q for %q", sum, name)
			}
		}
	})
}

// slowSite sends a byte after each pause, without end.
type slowSite struct {
	pause time.Duration
	ctx   context.Context
}

func (s slowSite) RoundTrip(r *http.Request) (*http.Response, error) {
	s.ctx = r.Context()
	return &http.Response{StatusCode: http.StatusOK, ContentLength: -1, Body: io.NopCloser(s)}, nil
}

func (s slowSite) Read(p []byte) (int, error) {
	select {
	case <-time.After(s.pause):
		return copy(p, "x"), nil
	case <-s.ctx.Done():
		return 0, s.ctx.Err()
	}
}

func TestDownloadEnds(t *testing.T) {
	defer func() { httpClient.Transport = nil }()

	for pause, want := range map[time.Duration]string{
		time.Minute:      "nothing arrived for 30s",
		20 * time.Second: "it took over 1h0m0s",
	} {
		synctest.Test(t, func(t *testing.T) {
			httpClient.Transport = slowSite{pause: pause}
			err := Publisher{Site: "http://a.test"}.Download(t.Context(), "1.0.0", "file", nil, io.Discard, nil)
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %s", err, want)
			}
		})
	}
}

func TestDownloadOfUnknownLengthIsBounded(t *testing.T) {
	defer func() { httpClient.Transport = nil }()

	synctest.Test(t, func(t *testing.T) {
		httpClient.Transport = slowSite{pause: time.Microsecond}
		err := fetch(t.Context(), "http://a.test", 100, func(b *body) error {
			_, err := io.CopyN(io.Discard, b, 200)
			return err
		})
		if err == nil || !strings.Contains(err.Error(), "larger than 100") {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}

func TestRedirectStaysOnHTTPS(t *testing.T) {
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()
	secure := httptest.NewTLSServer(http.RedirectHandler(plain.URL, http.StatusFound))
	defer secure.Close()

	httpClient.Transport = secure.Client().Transport
	defer func() { httpClient.Transport = nil }()

	_, err := Publisher{Site: secure.URL}.Latest(t.Context())
	if err == nil || !strings.Contains(err.Error(), "from https to http") {
		t.Errorf("got %v, want a refusal", err)
	}
}
