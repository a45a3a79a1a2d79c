package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/lab/issuer"
)

// GitStory is a person who runs the guestbook from a private repository, with nothing but a browser.
type GitStory struct {
	*browser.Page
	Pl       PreviewLab
	Chromium *browser.Browser
}

// SignIn creates a user with the role, and opens the console as that user.
func (s *GitStory) SignIn(name, role string) {
	_, key, _ := strings.Cut(s.Pl.CLI(1, "console", "user", "create", "--safe-policy=false", "--role", role,
		name), "#")
	s.Page = s.Chromium.Open(s.Pl.T, s.Pl.ListenerURL(1)+"/#"+key, browser.Options{})
	s.Fill("Password", StoryPassword)
	s.Fill("Repeat the password", StoryPassword)
	s.Press("Save and sign in")
}

// CreateToken has the swarm of node n serve a self-signed listener, and returns a new token with the role.
func (tl *TestLab) CreateToken(n int, name, role string) string {
	tl.T.Helper()
	tl.CLI(n, "console", "serve", "--self-signed")
	return tl.CLI(n, "token", "create", "--safe-policy=false", "--role", role, name)
}

// ListenerAddress returns the host and port of the remote API on host n.
func (tl *TestLab) ListenerAddress(n int) string { return net.JoinHostPort(tl.Host(n).Addr, "8443") }

// ListenerURL returns the URL of the remote API on host n.
func (tl *TestLab) ListenerURL(n int) string { return "https://" + tl.ListenerAddress(n) }

// CommandWithToken returns a command of the outside client, which has only a token and the address of node n.
func (tl *TestLab) CommandWithToken(ctx context.Context, n int, token string, args ...string) *exec.Cmd {
	cmd := tl.Command(ctx, 0, append([]string{filepath.Join(tl.Root, "bin", "shoal")}, args...)...)
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"),
		"DOCKER_CONFIG=" + tl.T.TempDir(),
		"SHOAL_TOKEN=" + token,
		"SHOAL_HOST=" + tl.ListenerURL(n),
	}
	return cmd
}

// AuditPage audits the page in a subtest, whose name its screenshot gets.
func AuditPage(tl *TestLab, p *browser.Page, name string) {
	tl.T.Run(name, func(t *testing.T) { p.For(t).Audit() })
}

// StartIssuer starts a stand-in for GitHub and GitLab on the client, and returns it and its certificate's file.
func (tl *TestLab) StartIssuer() (ci *issuer.Issuer, caFile string) {
	tl.Check(lab.Within("/run/netns/"+lab.ClientNamespace, func() (err error) {
		ci, err = issuer.Start(netip.MustParseAddr(lab.ClientAddr))
		return err
	}))
	tl.T.Cleanup(ci.Close)

	caFile = filepath.Join(tl.T.TempDir(), "issuer.pem")
	tl.Check(os.WriteFile(caFile, []byte(ci.CACert), 0o644))
	return ci, caFile
}

const (
	// ShopURL is the address of the shop's main site.
	ShopURL = "https://shop.example.test"
	// AdminURL is the address of the shop's site for its admins.
	AdminURL = "https://admin.example.test"
)

// ShopLab serves testdata/sites.yaml as the stack shop, from both of its hosts. The browser finds the sites at the
// worker, and the console at the manager's address, so that each step between them crosses sites.
type ShopLab struct {
	EdgeLab
	Browser *browser.Browser
}

// NewShopLab returns a swarm of two hosts that runs the shop, the edge and the console.
func NewShopLab(t *testing.T) ShopLab {
	tl := NewLab(t, 2)
	tl.NeedSoftware()
	tl.CreateSwarm(2, 1)

	s := ShopLab{EdgeLab: tl.EnableEdge(1)}
	tl.CLI(1, "edge", "enable", "--constraint", "node.platform.os==linux")
	tl.CLI(1, "console", "serve", "--self-signed")
	s.Deploy()
	for _, n := range []int{1, 2} {
		for _, address := range []string{ShopURL, AdminURL} {
			tl.WaitFor(2*time.Minute, address+" has its certificate", func(context.Context) error {
				_, err := s.TryFetch(n, address)
				return err
			})
		}
	}
	return s
}

// Deploy deploys the shop.
func (s ShopLab) Deploy() {
	s.CLI(1, "deploy", "-p", "shop", "-f", filepath.Join(s.Root, "test/e2e/testdata/sites.yaml"))
}

// StartBrowser lets Chromium reach the sites, the console and the further addresses in the lab.
func (s *ShopLab) StartBrowser(addresses ...string) {
	rules := "MAP *.example.test " + s.ForwardFromLoopback(s.Host(2).Addr+":443")
	for _, address := range append(addresses, s.ListenerAddress(1)) {
		rules += fmt.Sprintf(", MAP %s %s", address, s.ForwardFromLoopback(address))
	}

	s.Browser = browser.Start(s.T, chromedp.Flag("host-resolver-rules", rules+", MAP * ~NOTFOUND"),
		chromedp.Flag("disable-quic", true), chromedp.IgnoreCertErrors)
}

// Invite returns a new browser in which a new user has chosen a password.
func (s ShopLab) Invite(name, role string) *browser.Page {
	p := s.Browser.Open(s.T, s.CLI(1, "console", "user", "create", "--safe-policy=false", "--role", role,
		name), browser.Options{})
	p.Fill("Password", StoryPassword)
	p.Fill("Repeat the password", StoryPassword)
	p.Press("Save and sign in")
	return p
}

// TryFetch returns the whole response of a host's edge as text. Headers have the form "Name: value".
func (s ShopLab) TryFetch(n int, address string, headers ...string) (string, error) {
	r, err := http.NewRequestWithContext(s.T.Context(), http.MethodGet, address, nil)
	s.Check(err)
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Add(name, value)
	}

	transport := s.TransportTo(s.Host(n).Addr)
	transport.DisableKeepAlives, transport.ResponseHeaderTimeout = true, time.Minute
	resp, err := transport.RoundTrip(r)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	return fmt.Sprint(resp.Status, " ", resp.Header, " ", string(body)), err
}

// WantResponse checks that the response of a host's edge contains a text.
func (s ShopLab) WantResponse(n int, want, address string, headers ...string) {
	s.T.Helper()
	if got, err := s.TryFetch(n, address, headers...); !strings.Contains(got, want) {
		s.T.Errorf("node%d responds to %s with %q, %v; want %q", n, address, got, err, want)
	}
}

// EnterPasswordOf signs in as the named user on the sign-in page.
func EnterPasswordOf(p *browser.Page, name string) {
	p.SeeIn("h1", "Sign in")
	p.Fill("Name", name)
	p.Fill("Password", StoryPassword)
	p.Press("Sign in")
}

// StoryPassword is the password of the users that the tests create.
const StoryPassword = "a shoal of herring"

// ForwardFromLoopback returns an address that leads to addr in the lab, until the test ends.
func (tl *TestLab) ForwardFromLoopback(addr string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tl.T.Fatal(err)
	}
	tl.T.Cleanup(func() { l.Close() })

	pipe := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		to.Close()
	}
	go func() {
		for {
			outside, err := l.Accept()
			if err != nil {
				return
			}

			inside, err := lab.Dial(tl.T.Context(), lab.ClientNamespace, "tcp", addr)
			if err != nil {
				outside.Close()
				continue
			}

			go pipe(inside, outside)
			go pipe(outside, inside)
		}
	}()

	return l.Addr().String()
}
