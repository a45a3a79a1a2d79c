package acme

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strconv"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
)

// Cloudflare's usual rule exempts only the challenges from "Always Use HTTPS".
func TestTheCheckPassesWhereChallengesDo(t *testing.T) {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, httproute.ChallengePath) {
			http.Redirect(w, r, "https://"+r.Host+r.URL.Path, http.StatusMovedPermanently)
			return
		}
		_, _ = io.WriteString(w, "token")
	}))
	defer proxy.Close()

	is := &issuer{settings: &cluster.Edge{Token: "token"}}
	at := netip.MustParseAddrPort(proxy.Listener.Addr().String())
	if got := is.probeAddr(t.Context(), "http", site, at.Addr(), strconv.Itoa(int(at.Port()))); got != edgeOverHTTP {
		t.Errorf("got the result %d, want %d", got, edgeOverHTTP)
	}
}
