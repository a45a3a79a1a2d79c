package proxy

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/netip"
	"testing"

	"shoal.dev/shoal/internal/cluster/httproute"
)

const (
	privateHeader = "Cache-Control: private"
	fromOffice    = "\nX-Forwarded-For: 192.0.2.1"
)

func TestACDNMayNotKeepWhatALoginHasAdmitted(t *testing.T) {
	server := fmt.Sprint("http://127.0.0.1:", startTask(t, func(http.ResponseWriter, *http.Request) {}))
	request := "GET /a.pdf\nAuthorization: Basic " +
		base64.StdEncoding.EncodeToString([]byte("ann:more than sixteen bytes"))

	for _, login := range []httproute.Middleware{
		{BasicAuth: &httproute.BasicAuth{Users: []string{"ann:{SHA}sjXcI0hHF7ywPujuNuzLA7CHqM8="}}},
		{ForwardAuth: &httproute.ForwardAuth{Address: server}},
	} {
		e := startEdge(t, echo, login)
		e.expect(request, "200 OK", "!"+privateHeader)
		e.expect(request+"\nCDN-Loop: cloudflare", "200 OK", privateHeader)

		e.trustLoopback()
		e.expect(request+fromOffice, "200 OK", privateHeader)
	}
}

func TestACDNMayNotKeepWhatAnAddressHasAdmitted(t *testing.T) {
	list := &httproute.IPAllowList{}
	for _, subnet := range []string{"127.0.0.0/8", "192.0.2.0/24"} {
		list.SourceRange = append(list.SourceRange, netip.MustParsePrefix(subnet))
	}

	e := startEdge(t, echo, httproute.Middleware{IPAllowList: list})
	e.expect("GET /\nCDN-Loop: cloudflare"+fromOffice, "200 OK", "!"+privateHeader) // the list admits the CDN itself
	e.trustLoopback()
	e.expect("GET /"+fromOffice, "200 OK", privateHeader)

	for rule, want := range map[string]string{
		"PathPrefix(`/`) && ClientIP(`192.0.2.0/24`)": privateHeader,
		"PathPrefix(`/`) && !ClientIP(`192.0.2.7`)":   "!" + privateHeader,
	} {
		e := startEdge(t, echo)
		e.config.Routes[0].Rule = rule
		e.trustLoopback()
		e.expect("GET /"+fromOffice, "200 OK", want)
	}
}

func TestNoOtherHeaderLetsACDNKeepWhatIsGuarded(t *testing.T) {
	list := httproute.Middleware{IPAllowList: &httproute.IPAllowList{
		SourceRange: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")},
	}}
	overriding := []string{"CDN-Cache-Control", "Cloudflare-CDN-Cache-Control", "Surrogate-Control", "X-Accel-Expires"}
	set := map[string]string{"Cache-Control": "public, max-age=86400"}
	for _, name := range overriding {
		set[name] = "max-age=86400"
	}
	cache := httproute.Middleware{Headers: &httproute.Headers{CustomResponseHeaders: set}}

	for _, order := range [][]httproute.Middleware{{cache, list}, {list, cache}} {
		e := startEdge(t, echo, order...)
		e.trustLoopback()
		e.expect("GET /"+fromOffice, "200 OK", privateHeader)
		for _, name := range overriding {
			e.expect("GET /"+fromOffice, "!"+http.CanonicalHeaderKey(name))
		}
	}

	startEdge(t, echo, cache).expect("GET /", "Cdn-Cache-Control: max-age=86400", "!"+privateHeader)
}
