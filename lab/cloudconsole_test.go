package lab_test

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/lab/cloudtest"
)

// openLaptopConsole runs `shoal console` on the laptop, and opens it in a browser that reaches only the laptop's
// loopback interface.
func (c *cloudLab) openLaptopConsole() (*browser.Page, string) {
	console := c.command(c.t.Context(), "exec shoal console --no-open")
	console.Env = append(console.Env, c.environment...)
	console.Stderr = c.t.Output()
	out, err := console.StdoutPipe()
	c.check(err)
	c.check(console.Start())
	c.t.Cleanup(func() { _ = console.Wait() }) // it has been killed

	link, err := bufio.NewReader(out).ReadString('\n')
	c.check(err)

	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		if !strings.HasPrefix(address, "127.0.0.1:") {
			return nil, fmt.Errorf("%s is not on the laptop", address)
		}
		return lab.Dial(ctx, lab.ClientNamespace, network, address)
	}
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite:      func(*httputil.ProxyRequest) {},
		Transport:    &http.Transport{DialContext: dial},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	})
	c.t.Cleanup(proxy.Close)

	chromium := browser.Start(c.t, chromedp.Flag("no-proxy-server", false), chromedp.ProxyServer(proxy.URL),
		chromedp.Flag("proxy-bypass-list", "<-loopback>"))
	link = strings.TrimSpace(link)
	return chromium.Open(c.t, link, browser.Options{}), link
}

// TestCloudInTheConsole takes a swarm through its life in a browser, on a laptop that has no swarm at first.
func TestCloudInTheConsole(t *testing.T) {
	c := newCloudLab(t, "hetzner")
	before := c.account.List()
	p, link := c.openLaptopConsole()

	step := 0
	see := func(texts ...string) {
		t.Helper()
		p.See(texts...)
		if strings.Contains(p.Eval("document.documentElement.outerHTML"), cloudtest.HetznerToken) {
			t.Error("the page has the cloud's token")
		}

		step++
		if dir := os.Getenv("SHOAL_SCREENSHOTS"); dir != "" {
			p.Screenshot(filepath.Join(dir, fmt.Sprintf("cloud-%02d.png", step)), 1100)
		}
	}

	see("You have no swarm yet.")
	p.Press("Create a swarm")
	p.Fill("Name", "shop")
	p.Press("Show the plan")
	see("Check the plan", "That adds about 7.75 EUR a month")
	p.Audit()
	p.Press("Go on")
	see("Done", "The swarm shop is ready", "on hetzner")

	p.Press("Resize")
	p.Fill("Workers", "1")
	p.Press("Show the plan")
	see("Check the plan", "create 1 worker")
	p.Press("Go on")
	see("Done", "has 1 manager and 1 worker")

	p.Press("Replace a server")
	p.Fill("Server", "shop-2")
	p.Fill("Type of new servers", cloudtest.Large)
	p.Press("Show the plan")
	see("Check the plan", "delete the worker shop-2")
	p.Press("Go on")
	see("Done", "shop-2 has been replaced by shop-3")
	p.Press("List the servers")
	see("Done", "shop-3 worker t3.large")

	p.Press("Open the console")
	see("node1", "node4")
	p.Load(link)

	p.Press("Connect to a swarm")
	p.Fill("Name", "view")
	p.Fill("Server", "root@"+c.Host(1).Addr)
	p.Press("Show the plan")
	see("Check the plan", "already a manager")
	p.Press("Go on")
	see("Done", `context "view"`)

	p.Press("Delete", "Show the plan")
	see("Check the plan", "delete the manager shop-1")
	p.Press("Go on")
	p.See("to delete the swarm, type its name")
	p.Fill("Type the swarm's name", "shop")
	p.Press("Go on")
	see("Done", "Nothing of the swarm shop is left")
	p.SeeNo("on hetzner")

	if after := c.account.List(); !slices.Equal(after, before) {
		t.Errorf("the account has %q, want %q", after, before)
	}
}
