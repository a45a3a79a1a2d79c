package webhook

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"shoal.dev/shoal/internal/edge/dnszone"
	"shoal.dev/shoal/internal/edge/dnszone/zonetest"
)

// strictWebhook takes only adjusted endpoints, and wants old ones back exactly as it listed them.
type strictWebhook struct {
	t       *testing.T
	mu      sync.Mutex
	records []map[string]any
}

func (s *strictWebhook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if r.Header.Get("Accept") != mediaType || r.Header.Get("Content-Type") != mediaType {
		s.t.Errorf("headers %v", r.Header)
	}

	switch r.Method + " " + r.URL.Path {
	case "GET /records":
		json.NewEncoder(w).Encode(s.records)
	case "POST /adjustendpoints":
		var endpoints []map[string]any
		json.NewDecoder(r.Body).Decode(&endpoints)
		for _, e := range endpoints {
			e["providerSpecific"] = []any{map[string]any{"name": "proxied", "value": "false"}}
		}
		json.NewEncoder(w).Encode(endpoints)
	case "POST /records":
		var changes map[string][]map[string]any
		json.NewDecoder(r.Body).Decode(&changes)
		s.apply(changes)
		w.WriteHeader(http.StatusNoContent)
	default:
		http.NotFound(w, r)
	}
}

func (s *strictWebhook) apply(changes map[string][]map[string]any) {
	for _, old := range append(changes["delete"], changes["updateOld"]...) {
		s.records = slices.DeleteFunc(s.records, func(e map[string]any) bool { return reflect.DeepEqual(e, old) })
	}

	for _, e := range append(changes["create"], changes["updateNew"]...) {
		if e["providerSpecific"] == nil || e["dnsName"] == nil || e["targets"] == nil {
			s.t.Errorf("incomplete endpoint %v", e)
		}
		s.records = append(s.records, e)
	}
}

func serve(t *testing.T, h http.Handler) dnszone.Provider {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return New(server.URL + "/")
}

func respondWith(body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) }
}

func TestContract(t *testing.T) { zonetest.Run(t, serve(t, &strictWebhook{t: t})) }

func TestProvidersSpellRecordsDifferently(t *testing.T) {
	p := serve(t, respondWith(`[
		{"dnsName": "A.test.", "recordType": "AAAA", "targets": ["2001:DB8:0::2"]},
		{"dnsName": "a.test", "recordType": "AAAA", "targets": ["2001:db8::1"]},
		{"dnsName": "a.test", "recordType": "TXT", "targets": ["a b", "\"c d\""]}]`))

	for kind, want := range map[dnszone.Type]string{dnszone.AAAA: "2001:db8::1,2001:db8::2", dnszone.TXT: "a b,c d"} {
		if got := zonetest.Read(t, p, dnszone.Key{Name: "a.test", Type: kind}); strings.Join(got.Values, ",") != want {
			t.Errorf("%+v", got)
		}
	}
}

// The protocol has one status for all failures.
func TestARefusalIsAConflictIfTheRecordsHaveChanged(t *testing.T) {
	change, _ := dnszone.Set{Key: dnszone.Key{Name: "a.test", Type: dnszone.TXT}}.Replace([]string{"x"}, 60)
	for written, isConflict := range map[string]bool{"a.test": true, "b.test": false} {
		hook := &strictWebhook{t: t}
		mux := http.NewServeMux()
		mux.Handle("/", hook)
		mux.HandleFunc("POST /records", func(w http.ResponseWriter, _ *http.Request) {
			hook.mu.Lock()
			defer hook.mu.Unlock()

			hook.records = []map[string]any{{"dnsName": written, "recordType": "TXT", "targets": []string{"y"}}}
			w.WriteHeader(http.StatusInternalServerError)
		})

		err := serve(t, mux).Apply(t.Context(), []dnszone.Change{change})
		if err == nil || errors.Is(err, dnszone.ErrConflict) != isConflict {
			t.Errorf("after a write to %s: %v", written, err)
		}
	}
}

func TestFailuresAreExplained(t *testing.T) {
	change, _ := dnszone.Set{Key: dnszone.Key{Name: "a.test", Type: dnszone.TXT}}.Replace([]string{"x"}, 60)
	for want, h := range map[string]http.Handler{
		"status 404":            http.NotFoundHandler(),
		"status 302":            http.RedirectHandler("/login", http.StatusFound),
		"does not respond like": respondWith("<html>"),
		"must accept A":         respondWith("[]"),
		"routing policy":        respondWith(`[{"dnsName": "a.test", "recordType": "TXT", "setIdentifier": "eu"}]`),
	} {
		err := serve(t, h).Apply(t.Context(), []dnszone.Change{change})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
