package proxy

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"shoal.dev/shoal/internal/cluster/httproute"
)

func TestPrefixes(t *testing.T) {
	e := startEdge(t, echo,
		httproute.Middleware{StripPrefix: &httproute.StripPrefix{Prefixes: []string{"/api"}}},
		httproute.Middleware{AddPrefix: &httproute.AddPrefix{Prefix: "/v 1"}})

	e.expect("GET /%61pi/a%2Fb?q\nX-Forwarded-Prefix: /x", "> GET /v%201/a%2Fb?q\n", "Prefix: /api\n")
	e.expect("GET /api", "> GET /v%201/\n")
	e.expect("GET /other", "> GET /v%201/other\n", "!Prefix")
	e.expect("GET /api../x", "404 Not")
}

func TestRedirects(t *testing.T) {
	e := startEdge(t, echo,
		httproute.Middleware{RedirectRegex: &httproute.RedirectRegex{
			Regex: "^http://a.test/old(.*)", Replacement: "/new${1}", Permanent: true,
		}},
		httproute.Middleware{RedirectScheme: &httproute.RedirectScheme{Scheme: "https", Port: 8443}})

	e.expect("GET /old/x?y", "301 Moved", "Location: /new/x?y\n")
	e.expect("GET /x", "302 Found", "Location: https://a.test:8443/x\n")
	e.expect("PUT /x", "307 Temp")
}

func TestHeaders(t *testing.T) {
	e := startEdge(t, echo, httproute.Middleware{Headers: &httproute.Headers{
		CustomRequestHeaders:         map[string]string{"x-forwarded-proto": "https", "x-drop": ""},
		CustomResponseHeaders:        map[string]string{"date": "", "x-site": "a"},
		AccessControlAllowOriginList: []string{"https://b.test"},
		AccessControlAllowMethods:    []string{"GET", "PUT"},
		STSSeconds:                   60,
		ContentTypeNosniff:           true,
	}})

	e.expect("GET /\nX-Drop: 1\nOrigin: https://c.test",
		"Proto: https\n", "!X-Drop", "!Date:", "\nX-Site: a\n", "nosniff", "!Strict", "!Allow-Origin")
	e.expect("OPTIONS /\nOrigin: https://b.test\nAccess-Control-Request-Method: PUT",
		"Allow-Origin: https://b.test\n", "Methods: GET,PUT\n", "!> ")
}

func TestAllowList(t *testing.T) {
	for subnet, want := range map[string]string{"127.0.0.0/8": "200 OK", "192.0.2.0/24": "403 Forbidden"} {
		list := &httproute.IPAllowList{SourceRange: []netip.Prefix{netip.MustParsePrefix(subnet)}}
		startEdge(t, echo, httproute.Middleware{IPAllowList: list}).expect("GET /\nX-Forwarded-For: 192.0.2.1", want)
	}
}

func TestRateLimitSurvivesReconfiguration(t *testing.T) {
	e := startEdge(t, echo, httproute.Middleware{RateLimit: &httproute.RateLimit{Average: 1, Period: time.Hour, Burst: 2}})
	e.expect("GET /", "200 OK")
	e.expect("GET /", "200 OK")

	e.config.TrustedProxies = []netip.Prefix{netip.PrefixFrom(loopback, 32)}
	e.apply()
	e.expect("GET /", "429 Too", "Retry-After: 3")
	e.expect("GET /\nX-Forwarded-For: 192.0.2.1", "200 OK")
}

func TestCompress(t *testing.T) {
	e := startEdge(t, echo, httproute.Middleware{Compress: &httproute.Compress{}})
	long := "GET /" + strings.Repeat("x", 2000)
	e.expect(long+"\nAccept-Encoding: gzip", "Content-Encoding: gzip", "!xxxxxxxx")
	e.expect(long, "!Content-Encoding", "xxxxxxxx")
}

func TestBasicAuth(t *testing.T) {
	const password = "more than sixteen bytes"
	users := []string{ // from openssl passwd and openssl sha1
		"apr:$apr1$abcd1234$yT1lOUboTuSmfPH49NAKk1",
		"md5:$1$xy$euPWWjhp/DCE2958AKOFE1",
		"sha:{SHA}sjXcI0hHF7ywPujuNuzLA7CHqM8=",
		"bcrypt:" + string(must(bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost))),
	}
	login := func(user, password string) string {
		return "GET /\nX_User: root\nConnection: X-User\nAuthorization: Basic " +
			base64.StdEncoding.EncodeToString([]byte(user+":"+password))
	}

	e := startEdge(t, echo,
		httproute.Middleware{BasicAuth: &httproute.BasicAuth{Users: users, HeaderField: "X-User", RemoveHeader: true}})
	e.expect("GET /", "401 Un", "Basic realm=")
	e.expect(login("stranger", password), "401 Un")
	for _, user := range []string{"apr", "md5", "sha", "bcrypt"} {
		e.expect(login(user, password), "> X-User: "+user+"\n", "!root", "!Authorization")
		e.expect(login(user, "wrong"), "401 Un")
		e.expect(login(user, ""), "401 Un")
	}
}

func TestForwardAuth(t *testing.T) {
	port := startTask(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.Header.Get("Cookie") {
		case "good":
			w.Header().Set("Remote-User", "ann")
		case "crash":
			panic(http.ErrAbortHandler)
		default:
			http.Redirect(w, r, "/login?"+r.Header.Get("X-Forwarded-Method")+r.Header.Get("X-Forwarded-Uri"),
				http.StatusFound)
		}
	})

	for _, service := range []string{"", "web"} {
		e := startEdge(t, echo, httproute.Middleware{ForwardAuth: &httproute.ForwardAuth{
			Address:             fmt.Sprint("http://127.0.0.1:", port),
			Service:             service,
			AuthResponseHeaders: []string{"remote-user", "Remote-Groups"},
		}})

		e.expect("PUT /x", "302 Found", "Location: /login?PUT/x\n", "!> PUT")
		e.expect("GET /\nCookie: good\nRemote-User: root\nRemote-Groups: root", "> Remote-User: ann\n", "!root")
		e.expect("GET /\nCookie: crash", "502 Bad")
	}
}
