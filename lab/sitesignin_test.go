package lab_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/lab/issuer"
)

const (
	shopURL  = "https://shop.example.test"
	adminURL = "https://admin.example.test"
)

// shopLab serves testdata/sites.yaml as the stack shop, from both of its hosts. The browser finds the sites at the
// worker, and the console at the manager's address, so that each step between them crosses sites.
type shopLab struct {
	edgeLab
	browser *browser.Browser
}

func newShopLab(t *testing.T) shopLab {
	tl := newTestLab(t, 2)
	tl.needSoftware()
	tl.createSwarm(2, 1)

	s := shopLab{edgeLab: tl.enableEdge(1)}
	tl.shoal(1, "edge", "enable", "--constraint", "node.platform.os==linux")
	tl.shoal(1, "console", "serve", "--self-signed")
	s.deploy()
	for _, n := range []int{1, 2} {
		for _, address := range []string{shopURL, adminURL} {
			tl.waitFor(2*time.Minute, address+" has its certificate", func(context.Context) error {
				_, err := s.tryFetch(n, address)
				return err
			})
		}
	}
	return s
}

func (s shopLab) deploy() {
	s.shoal(1, "deploy", "-p", "shop", "-f", filepath.Join(s.Root, "lab/testdata/sites.yaml"))
}

// startBrowser lets Chromium reach the sites, the console and the further addresses in the lab.
func (s *shopLab) startBrowser(addresses ...string) {
	rules := "MAP *.example.test " + s.forwardFromLoopback(s.Host(2).Addr+":443")
	for _, address := range append(addresses, s.listenerAddress(1)) {
		rules += fmt.Sprintf(", MAP %s %s", address, s.forwardFromLoopback(address))
	}

	s.browser = browser.Start(s.t, chromedp.Flag("host-resolver-rules", rules+", MAP * ~NOTFOUND"),
		chromedp.Flag("disable-quic", true), chromedp.IgnoreCertErrors)
}

func (s shopLab) run(name string, test func(shopLab)) {
	s.t.Run(name, func(t *testing.T) {
		s.testLab = s.forSubtest(t)
		test(s)
	})
}

// invite returns a new browser in which a new user has chosen a password.
func (s shopLab) invite(name, role string) *browser.Page {
	p := s.browser.Open(s.t, s.shoal(1, "console", "user", "create", "--safe-policy=false", "--role", role,
		name), browser.Options{})
	p.Fill("Password", storyPassword)
	p.Fill("Repeat the password", storyPassword)
	p.Press("Save and sign in")
	return p
}

// tryFetch returns the whole response of a host's edge as text. Headers have the form "Name: value".
func (s shopLab) tryFetch(n int, address string, headers ...string) (string, error) {
	r, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, address, nil)
	s.check(err)
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Add(name, value)
	}

	transport := s.transportTo(s.Host(n).Addr)
	transport.DisableKeepAlives, transport.ResponseHeaderTimeout = true, time.Minute
	resp, err := transport.RoundTrip(r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	return fmt.Sprint(resp.Status, " ", resp.Header, " ", string(body)), err
}

// wantResponse checks that the response of a host's edge contains a text.
func (s shopLab) wantResponse(n int, want, address string, headers ...string) {
	s.t.Helper()
	if got, err := s.tryFetch(n, address, headers...); !strings.Contains(got, want) {
		s.t.Errorf("node%d responds to %s with %q, %v; want %q", n, address, got, err, want)
	}
}

func cookiesOf(p *browser.Page, address string) string {
	return "Cookie: " + strings.Join(p.Cookies(address), "; ")
}

func enterPasswordOf(p *browser.Page, name string) {
	p.SeeIn("h1", "Sign in")
	p.Fill("Name", name)
	p.Fill("Password", storyPassword)
	p.Press("Sign in")
}

// TestSiteSignIn puts the team's sign-in before nginx, and visits it with Chromium.
func TestSiteSignIn(t *testing.T) {
	t.Setenv("SIGN_IN", "true")
	s := newShopLab(t)
	provider, caFile := s.startIssuer()
	s.startBrowser(strings.TrimPrefix(provider.URL, "https://"))

	s.run("password", visitWithPassword)
	s.run("sign-out", visitAndSignOut)
	s.run("second factor", visitWithSecondFactor)
	s.run("preview", visitPreview)
	s.run("edits", keepSiteClosed)
	s.run("token", func(s shopLab) {
		token := "Authorization: Bearer " + s.shoal(1, "token", "create", "--role", "visitor:shop", "probe")
		s.waitFor(time.Minute, "the token passes", func(context.Context) error {
			got, err := s.tryFetch(2, shopURL, token, "X-Forwarded-User: root")
			if err == nil && !strings.Contains(got, "user=[token:probe] cookie=[] auth=[]") {
				return fmt.Errorf("got %q", got)
			}
			return err
		})
		s.wantResponse(2, "401 Unauthorized", shopURL, "X-Forwarded-User: root")
		s.wantResponse(2, "/hooks/git user=[] cookie=[]", shopURL+"/hooks/git", "X-Forwarded-User: root")
		s.wantResponse(2, "401 Unauthorized", shopURL+"/hooks/%252e%252e/")
	})

	// Whoever has come by OIDC goes on without a manager.
	secret := filepath.Join(t.TempDir(), "secret")
	s.check(os.WriteFile(secret, []byte("sesame"), 0o600))
	provider.SignInAs(issuer.Claims{"sub": "7", "email": "lee@example.test", "email_verified": true, "groups": "staff"})
	s.shoal(1, "secret", "create", "oidc", secret)
	s.shoal(1, "console", "serve", "--oidc-issuer", provider.URL, "--oidc-client-id", "shoal", "--oidc-secret", "oidc",
		"--oidc-ca-cert", caFile)
	s.shoal(1, "console", "grant", "group:staff", "viewer:shop")

	p := s.browser.Open(t, shopURL+"/orders?page=2#last", browser.Options{})
	p.Press("Sign in with "+lab.ClientAddr, "Continue")
	p.See("shop.example.test/orders?page=2 user=[lee@example.test] cookie=[]")
	p.Until(`location.hash === "#last"`)

	s.check(s.Kill(t.Context(), 1))
	p.Load(shopURL + "/later")
	p.See("/later user=[lee@example.test]")
	s.wantResponse(2, "401 Unauthorized", shopURL)
}

func visitWithPassword(s shopLab) {
	p := s.invite("vera", "visitor:shop")
	p.SeeIn("h1", "You are signed in")
	auditPage(s.testLab, p, "visitor")
	p.Press("Sign out")
	p.SeeIn("h1", "Sign in")

	p.Load(shopURL + "/cart?item=a%2Fb")
	p.See("to open shop.example.test")
	auditPage(s.testLab, p, "sign-in")
	enterPasswordOf(p, "vera")
	p.See("nginx at shop.example.test/cart?item=a%2Fb user=[vera] cookie=[] auth=[]")

	// A site's cookie works at every edge, and for no other host name.
	cookie := cookiesOf(p, shopURL)
	s.wantResponse(1, "user=[vera]", shopURL, cookie)
	s.wantResponse(2, "401 Unauthorized", adminURL, cookie)
	s.wantResponse(2, "401 Unauthorized", shopURL, cookiesOf(p, s.listenerURL(1)))
	if got := p.Cookies(adminURL); len(got) > 0 {
		s.t.Errorf("the browser has %d cookies for a site that it has not visited", len(got))
	}

	checkCodeWorksOnce(s, p)
	checkReturnAddresses(s, p)

	// Removing the user ends her open stream, and her cookie.
	p.Load(shopURL)
	p.Eval(`fetch("/events").then((r) => { window.stream = "open"; return r.text() }).catch(() => stream = "ended")`)
	p.Until(`window.stream === "open"`)
	began := time.Now()
	s.shoal(1, "console", "user", "rm", "vera")
	p.Until(`window.stream === "ended"`)
	s.t.Logf("the stream ended %s after the start of the command", time.Since(began).Round(time.Millisecond))

	s.wantResponse(2, "401 Unauthorized", shopURL, cookie)
	p.Load(shopURL)
	p.SeeIn("h1", "Sign in")
}

// checkCodeWorksOnce takes the browser to the site admin step by step, and then uses its code again.
func checkCodeWorksOnce(s shopLab, p *browser.Page) {
	// A request that does not follow the redirect begins the sign-in in this browser.
	p.Load(adminURL + "/.well-known/shoal/edge")
	p.Eval(`fetch("/.well-known/shoal/sign-in", { redirect: "manual" }).then(() => window.hasBegun = true)`)
	p.Until("window.hasBegun")

	flow := cookiesOf(p, adminURL)
	response, err := s.tryFetch(2, adminURL, flow, "Accept: text/html")
	s.check(err)
	_, console, _ := strings.Cut(response, "Location:[")
	console, _, _ = strings.Cut(console, "]")

	p.Load(s.listenerURL(1))
	p.Eval(fmt.Sprintf(`fetch(%q, { method: "POST", headers: { "Content-Type": "application/json" }, body: "{}" })
		.then((r) => r.json()).then((entry) => window.back = entry.URL)`, console))
	p.Until("window.back")
	back := p.Eval("window.back")

	other := s.browser.Open(s.t, back, browser.Options{Width: 320, Dark: true})
	other.SeeIn("h1", "The sign-in did not work")
	auditPage(s.testLab, other, "code of another browser")

	p.Load(back)
	p.See("nginx at admin.example.test/ user=[vera]")
	s.wantResponse(2, "403 Forbidden", back, flow)
	other.Load(back)
	other.SeeIn("h1", "The sign-in did not work")
}

func checkReturnAddresses(s shopLab, p *browser.Page) {
	for _, host := range []string{"elsewhere.example.test", "shop.example.test@elsewhere.example.test"} {
		p.Load(s.listenerURL(1) + "/auth/site?challenge=c&host=" + url.QueryEscape(host))
		p.SeeIn("h1", "You cannot open this site")
		if host == "elsewhere.example.test" {
			auditPage(s.testLab, p, "foreign host")
		}
	}

	const elsewhere = "aHR0cHM6Ly9lbHNld2hlcmUuZXhhbXBsZS50ZXN0L3g" // https://elsewhere.example.test/x
	p.Load(shopURL + "/.well-known/shoal/sign-in?return=" + elsewhere)
	p.See("nginx at shop.example.test/ user=[vera]")
}

// visitAndSignOut has a user who signs out at a site, and comes back by a link with a fragment.
func visitAndSignOut(s shopLab) {
	const signOut = "/.well-known/shoal/sign-out"
	p := s.invite("otto", "visitor:shop")
	p.SeeIn("h1", "You are signed in")
	p.Load(shopURL + "/#top")
	p.See("shop.example.test/ user=[otto]")
	p.Until(`location.hash === "#top"`)
	copied := cookiesOf(p, shopURL)

	// The stack's other site may send a form, but signs nobody out unasked.
	p.Load(adminURL)
	p.Eval(`document.body.innerHTML = '<form method="post" action="` + shopURL + `/form"><button>Send</button>'`)
	p.Press("Send")
	p.See("shop.example.test/form user=[otto]")
	p.Eval(fmt.Sprintf("location = %q", adminURL+signOut))
	p.SeeIn("h1", "Sign out?")
	auditPage(s.testLab, p, "question")

	p.Press("Sign out")
	p.See("You have signed out. Sign in again to return to admin.example.test.")
	auditPage(s.testLab, p, "signed out")
	s.waitFor(time.Minute, "a copy of the cookie is worthless", func(context.Context) error {
		got, err := s.tryFetch(2, shopURL, copied)
		if err == nil && !strings.Contains(got, "401 Unauthorized") {
			return fmt.Errorf("got %q", got)
		}
		return err
	})

	p.Load(shopURL + signOut)
	p.SeeIn("h1", "You are not signed in")
	auditPage(s.testLab, p, "not signed in")

	// The console has a page of its own with this fragment.
	p.Load(shopURL + "/manual#invite=a%20b")
	enterPasswordOf(p, "otto")
	p.See("/manual user=[otto]")
	p.Until(`location.hash === "#invite=a%20b"`)

	// A script's sign-out lasts too.
	p.Eval(fmt.Sprintf(`fetch(%q, { method: "POST" }).then((r) => window.result = r.status)`, signOut))
	p.Until("window.result === 204")
	p.Load(shopURL)
	p.See("You have signed out.")

	s.waitFor(time.Minute, "the access log names the user", func(context.Context) error {
		if got := s.shoal(1, "logs", "--swarm", "stream:access", "user=otto"); !strings.Contains(got, `"/manual"`) {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
}

// visitWithSecondFactor has a user who must set up her second factor on the way to the site.
func visitWithSecondFactor(s shopLab) {
	p := s.invite("kim", "visitor:shop")
	p.SeeIn("h1", "You are signed in")
	s.shoal(1, "console", "2fa", "require")
	defer s.shoal(1, "console", "2fa", "optional")

	p.Load(shopURL + "/first")
	enterPasswordOf(p, "kim")
	key, _ := enrollSecondFactor(s.testLab, p)
	p.See("/first user=[kim]")

	phone := s.browser.Open(s.t, shopURL+"/second", browser.Options{Width: 320})
	enterPasswordOf(phone, "kim")
	phone.See("Authentication code")
	s.wantResponse(2, "401 Unauthorized", shopURL, cookiesOf(phone, shopURL))

	phone.Fill("Authentication code", codeAt(s.testLab, key, time.Now().Add(30*time.Second))) // the current is spent
	phone.Press("Verify")
	phone.See("/second user=[kim]")
}

// visitPreview has a reviewer who may enter a preview, and not its parent.
func visitPreview(s shopLab) {
	file := filepath.Join(s.t.TempDir(), "compose.yaml")
	const blog = "services: {web: {image: 'hello:1', deploy: {labels: {shoal.http: blog.example.test}}}}"
	s.check(os.WriteFile(file, []byte(blog), 0o644))
	s.shoal(1, "stack", "previews", "blog", "--domain", "preview.example.test", "--sign-in")
	s.shoal(1, "deploy", "-p", "blog", "-f", file, "--preview", "a")

	p := s.invite("rita", "visitor:blog--a")
	p.SeeIn("h1", "You are signed in")
	p.Load("https://web-a.preview.example.test/")
	p.See("x-forwarded-user: rita")
	p.SeeNo("shoal_")

	p.Load(shopURL)
	p.See("rita has no role that opens shop.example.test")
}
