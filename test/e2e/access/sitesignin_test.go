package access_test

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/lab/issuer"
	"shoal.dev/shoal/test/e2e"
)

func run(s e2e.ShopLab, name string, test func(e2e.ShopLab)) {
	s.T.Run(name, func(t *testing.T) {
		s.TestLab = s.ForSubtest(t)
		test(s)
	})
}

func cookiesOf(p *browser.Page, address string) string {
	return "Cookie: " + strings.Join(p.Cookies(address), "; ")
}

// TestSiteSignIn puts the team's sign-in before nginx, and visits it with Chromium.
func TestSiteSignIn(t *testing.T) {
	t.Setenv("SIGN_IN", "true")
	s := e2e.NewShopLab(t)
	provider, caFile := s.StartIssuer()
	s.StartBrowser(strings.TrimPrefix(provider.URL, "https://"))

	run(s, "password", visitWithPassword)
	run(s, "sign-out", visitAndSignOut)
	run(s, "second factor", visitWithSecondFactor)
	run(s, "preview", visitPreview)
	run(s, "edits", keepSiteClosed)
	run(s, "token", func(s e2e.ShopLab) {
		token := "Authorization: Bearer " + s.CLI(1, "token", "create", "--role", "visitor:shop", "probe")
		s.WaitFor(time.Minute, "the token passes", func(context.Context) error {
			got, err := s.TryFetch(2, e2e.ShopURL, token, "X-Forwarded-User: root")
			if err == nil && !strings.Contains(got, "user=[token:probe] cookie=[] auth=[]") {
				return fmt.Errorf("got %q", got)
			}
			return err
		})
		s.WantResponse(2, "401 Unauthorized", e2e.ShopURL, "X-Forwarded-User: root")
		s.WantResponse(2, "/hooks/git user=[] cookie=[]", e2e.ShopURL+"/hooks/git", "X-Forwarded-User: root")
		s.WantResponse(2, "401 Unauthorized", e2e.ShopURL+"/hooks/%252e%252e/")
	})

	// Whoever has come by OIDC goes on without a manager.
	secret := filepath.Join(t.TempDir(), "secret")
	s.Check(os.WriteFile(secret, []byte("sesame"), 0o600))
	provider.SignInAs(issuer.Claims{"sub": "7", "email": "lee@example.test", "email_verified": true, "groups": "staff"})
	s.CLI(1, "secret", "create", "oidc", secret)
	s.CLI(1, "console", "serve", "--oidc-issuer", provider.URL, "--oidc-client-id", "shoal", "--oidc-secret", "oidc",
		"--oidc-ca-cert", caFile)
	s.CLI(1, "console", "grant", "group:staff", "viewer:shop")

	p := s.Browser.Open(t, e2e.ShopURL+"/orders?page=2#last", browser.Options{})
	p.Press("Sign in with "+lab.ClientAddr, "Continue")
	p.See("shop.example.test/orders?page=2 user=[lee@example.test] cookie=[]")
	p.Until(`location.hash === "#last"`)

	s.Check(s.Kill(t.Context(), 1))
	p.Load(e2e.ShopURL + "/later")
	p.See("/later user=[lee@example.test]")
	s.WantResponse(2, "401 Unauthorized", e2e.ShopURL)
}

func visitWithPassword(s e2e.ShopLab) {
	p := s.Invite("vera", "visitor:shop")
	p.SeeIn("h1", "You are signed in")
	e2e.AuditPage(s.TestLab, p, "visitor")
	p.Press("Sign out")
	p.SeeIn("h1", "Sign in")

	p.Load(e2e.ShopURL + "/cart?item=a%2Fb")
	p.See("to open shop.example.test")
	e2e.AuditPage(s.TestLab, p, "sign-in")
	e2e.EnterPasswordOf(p, "vera")
	p.See("nginx at shop.example.test/cart?item=a%2Fb user=[vera] cookie=[] auth=[]")

	// A site's cookie works at every edge, and for no other host name.
	cookie := cookiesOf(p, e2e.ShopURL)
	s.WantResponse(1, "user=[vera]", e2e.ShopURL, cookie)
	s.WantResponse(2, "401 Unauthorized", e2e.AdminURL, cookie)
	s.WantResponse(2, "401 Unauthorized", e2e.ShopURL, cookiesOf(p, s.ListenerURL(1)))
	if got := p.Cookies(e2e.AdminURL); len(got) > 0 {
		s.T.Errorf("the browser has %d cookies for a site that it has not visited", len(got))
	}

	checkCodeWorksOnce(s, p)
	checkReturnAddresses(s, p)

	// Removing the user ends her open stream, and her cookie.
	p.Load(e2e.ShopURL)
	p.Eval(`fetch("/events").then((r) => { window.stream = "open"; return r.text() }).catch(() => stream = "ended")`)
	p.Until(`window.stream === "open"`)
	began := time.Now()
	s.CLI(1, "console", "user", "rm", "vera")
	p.Until(`window.stream === "ended"`)
	s.T.Logf("the stream ended %s after the start of the command", time.Since(began).Round(time.Millisecond))

	s.WantResponse(2, "401 Unauthorized", e2e.ShopURL, cookie)
	p.Load(e2e.ShopURL)
	p.SeeIn("h1", "Sign in")
}

// checkCodeWorksOnce takes the browser to the site admin step by step, and then uses its code again.
func checkCodeWorksOnce(s e2e.ShopLab, p *browser.Page) {
	// A request that does not follow the redirect begins the sign-in in this browser.
	p.Load(e2e.AdminURL + "/.well-known/shoal/edge")
	p.Eval(`fetch("/.well-known/shoal/sign-in", { redirect: "manual" }).then(() => window.hasBegun = true)`)
	p.Until("window.hasBegun")

	flow := cookiesOf(p, e2e.AdminURL)
	response, err := s.TryFetch(2, e2e.AdminURL, flow, "Accept: text/html")
	s.Check(err)
	_, console, _ := strings.Cut(response, "Location:[")
	console, _, _ = strings.Cut(console, "]")

	p.Load(s.ListenerURL(1))
	p.Eval(fmt.Sprintf(`fetch(%q, { method: "POST", headers: { "Content-Type": "application/json" }, body: "{}" })
		.then((r) => r.json()).then((entry) => window.back = entry.URL)`, console))
	p.Until("window.back")
	back := p.Eval("window.back")

	other := s.Browser.Open(s.T, back, browser.Options{Width: 320, Dark: true})
	other.SeeIn("h1", "The sign-in did not work")
	e2e.AuditPage(s.TestLab, other, "code of another browser")

	p.Load(back)
	p.See("nginx at admin.example.test/ user=[vera]")
	s.WantResponse(2, "403 Forbidden", back, flow)
	other.Load(back)
	other.SeeIn("h1", "The sign-in did not work")
}

func checkReturnAddresses(s e2e.ShopLab, p *browser.Page) {
	for _, host := range []string{"elsewhere.example.test", "shop.example.test@elsewhere.example.test"} {
		p.Load(s.ListenerURL(1) + "/auth/site?challenge=c&host=" + url.QueryEscape(host))
		p.SeeIn("h1", "You cannot open this site")
		if host == "elsewhere.example.test" {
			e2e.AuditPage(s.TestLab, p, "foreign host")
		}
	}

	const elsewhere = "aHR0cHM6Ly9lbHNld2hlcmUuZXhhbXBsZS50ZXN0L3g" // https://elsewhere.example.test/x
	p.Load(e2e.ShopURL + "/.well-known/shoal/sign-in?return=" + elsewhere)
	p.See("nginx at shop.example.test/ user=[vera]")
}

// visitAndSignOut has a user who signs out at a site, and comes back by a link with a fragment.
func visitAndSignOut(s e2e.ShopLab) {
	const signOut = "/.well-known/shoal/sign-out"
	p := s.Invite("otto", "visitor:shop")
	p.SeeIn("h1", "You are signed in")
	p.Load(e2e.ShopURL + "/#top")
	p.See("shop.example.test/ user=[otto]")
	p.Until(`location.hash === "#top"`)
	copied := cookiesOf(p, e2e.ShopURL)

	// The stack's other site may send a form, but signs nobody out unasked.
	p.Load(e2e.AdminURL)
	p.Eval(`document.body.innerHTML = '<form method="post" action="` + e2e.ShopURL + `/form"><button>Send</button>'`)
	p.Press("Send")
	p.See("shop.example.test/form user=[otto]")
	p.Eval(fmt.Sprintf("location = %q", e2e.AdminURL+signOut))
	p.SeeIn("h1", "Sign out?")
	e2e.AuditPage(s.TestLab, p, "question")

	p.Press("Sign out")
	p.See("You have signed out. Sign in again to return to admin.example.test.")
	e2e.AuditPage(s.TestLab, p, "signed out")
	s.WaitFor(time.Minute, "a copy of the cookie is worthless", func(context.Context) error {
		got, err := s.TryFetch(2, e2e.ShopURL, copied)
		if err == nil && !strings.Contains(got, "401 Unauthorized") {
			return fmt.Errorf("got %q", got)
		}
		return err
	})

	p.Load(e2e.ShopURL + signOut)
	p.SeeIn("h1", "You are not signed in")
	e2e.AuditPage(s.TestLab, p, "not signed in")

	// The console has a page of its own with this fragment.
	p.Load(e2e.ShopURL + "/manual#invite=a%20b")
	e2e.EnterPasswordOf(p, "otto")
	p.See("/manual user=[otto]")
	p.Until(`location.hash === "#invite=a%20b"`)

	// A script's sign-out lasts too.
	p.Eval(fmt.Sprintf(`fetch(%q, { method: "POST" }).then((r) => window.result = r.status)`, signOut))
	p.Until("window.result === 204")
	p.Load(e2e.ShopURL)
	p.See("You have signed out.")

	s.WaitFor(time.Minute, "the access log names the user", func(context.Context) error {
		if got := s.CLI(1, "logs", "--swarm", "stream:access", "user=otto"); !strings.Contains(got, `"/manual"`) {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
}

// visitWithSecondFactor has a user who must set up her second factor on the way to the site.
func visitWithSecondFactor(s e2e.ShopLab) {
	p := s.Invite("kim", "visitor:shop")
	p.SeeIn("h1", "You are signed in")
	s.CLI(1, "console", "2fa", "require")
	defer s.CLI(1, "console", "2fa", "optional")

	p.Load(e2e.ShopURL + "/first")
	e2e.EnterPasswordOf(p, "kim")
	key, _ := enrollSecondFactor(s.TestLab, p)
	p.See("/first user=[kim]")

	phone := s.Browser.Open(s.T, e2e.ShopURL+"/second", browser.Options{Width: 320})
	e2e.EnterPasswordOf(phone, "kim")
	phone.See("Authentication code")
	s.WantResponse(2, "401 Unauthorized", e2e.ShopURL, cookiesOf(phone, e2e.ShopURL))

	phone.Fill("Authentication code", codeAt(s.TestLab, key, time.Now().Add(30*time.Second))) // the current is spent
	phone.Press("Verify")
	phone.See("/second user=[kim]")
}

// visitPreview has a reviewer who may enter a preview, and not its parent.
func visitPreview(s e2e.ShopLab) {
	file := filepath.Join(s.T.TempDir(), "compose.yaml")
	const blog = "services: {web: {image: 'hello:1', deploy: {labels: {shoal.http: blog.example.test}}}}"
	s.Check(os.WriteFile(file, []byte(blog), 0o644))
	s.CLI(1, "stack", "previews", "blog", "--domain", "preview.example.test", "--sign-in")
	s.CLI(1, "deploy", "-p", "blog", "-f", file, "--preview", "a")

	p := s.Invite("rita", "visitor:blog--a")
	p.SeeIn("h1", "You are signed in")
	p.Load("https://web-a.preview.example.test/")
	p.See("x-forwarded-user: rita")
	p.SeeNo("shoal_")

	p.Load(e2e.ShopURL)
	p.See("rita has no role that opens shop.example.test")
}

// keepSiteClosed makes the edits by which a site behind the sign-in could become public: a moved route, a port on the
// node's address, and a renamed service in a preview.
func keepSiteClosed(s e2e.ShopLab) {
	const (
		route  = "shoal.http: 'http://tools.example.test'"
		closed = route + ", shoal.http.sign-in: 'true'"
		// toSignIn sends a stranger on to HTTPS, where the sign-in is.
		toSignIn = http.StatusFound
	)
	service := func(name, labels, more string) string {
		return fmt.Sprintf("%s: {image: 'hello:1', deploy: {update_config: {monitor: 100ms}, labels: {%s}}, %s}, ",
			name, labels, more)
	}
	deploy := func(services string, flags ...string) []string {
		file := s.WriteTempFile("services: {" + services + "}")
		return append([]string{"deploy", "-p", "tools", "-f", file}, flags...)
	}
	boundTo := func(address string) string { return service("app", closed, "ports: ['"+address+":8080:80']") }

	s.CLI(1, deploy(boundTo("127.0.0.1"))...)
	s.CLI(1, "stack", "protect", "tools")
	s.WaitForPlainStatus("tools.example.test", toSignIn)

	table := s.CLI(1, "ports")
	s.T.Log(table)
	if !regexp.MustCompile(`http://tools.example.test +tools_app +sign-in\n?`).MatchString(table) {
		s.T.Errorf("got\n%s\nwant the site with its sign-in", table)
	}

	moved := deploy(service("app", "", "") + service("front", route, ""))
	s.WantRefusal(1, []string{"tools_front would serve tools.example.test without its login"}, moved...)
	for _, address := range []string{"203.0.113.7", s.Host(1).Addr} {
		rebound := deploy(boundTo(address), "--allow", "restrictions")
		s.WantRefusal(1, []string{"8080/tcp without its bind address"}, rebound...)
	}
	s.WaitForPlainStatus("tools.example.test", toSignIn)

	s.CLI(1, "stack", "previews", "tools", "--domain", "tools.example.test")
	s.CLI(1, deploy(service("site", closed, ""), "--preview", "a")...)
	s.WaitForPlainStatus("site-a.tools.example.test", toSignIn)

	s.CLI(1, deploy(service("site", route, ""), "--preview", "a")...)
	s.WaitForPlainStatus("site-a.tools.example.test", toSignIn)
}
