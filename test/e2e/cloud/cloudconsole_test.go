package cloud_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"regexp"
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
	console := c.ShellCommand(c.T.Context(), "exec shoal console --no-open")
	console.Env = append(console.Env, c.environment...)
	console.Stderr = c.T.Output()
	out, err := console.StdoutPipe()
	c.Check(err)
	c.Check(console.Start())
	c.T.Cleanup(func() { _ = console.Wait() }) // it has been killed

	link, err := bufio.NewReader(out).ReadString('\n')
	c.Check(err)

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
	c.T.Cleanup(proxy.Close)

	chromium := browser.Start(c.T, chromedp.Flag("no-proxy-server", false), chromedp.ProxyServer(proxy.URL),
		chromedp.Flag("proxy-bypass-list", "<-loopback>"))
	link = strings.TrimSpace(link)
	return chromium.Open(c.T, link, browser.Options{}), link
}

// managePage is the page of `shoal console --manage`.
type managePage struct {
	*browser.Page
	cloud *cloudLab
	steps int
}

// see waits for the command to end, checks the page, and takes a screenshot if SHOAL_SCREENSHOTS names a folder.
func (p *managePage) see(texts ...string) {
	p.cloud.T.Helper()
	p.cloud.WaitFor(storyTimeout, "the command has ended", func(context.Context) error {
		if strings.Contains(p.Eval(`document.querySelector("#job h2")?.textContent ?? ""`), "Working") {
			return errors.New("it is running")
		}
		if p.Eval(`String(document.querySelector("#swarms .busy") !== null)`) == "true" {
			return errors.New("the servers are being listed")
		}
		return nil
	})

	p.See(texts...)
	if strings.Contains(p.Eval("document.documentElement.outerHTML"), cloudtest.HetznerToken) {
		p.cloud.T.Error("the page has the cloud's token")
	}

	p.steps++
	if dir := os.Getenv("SHOAL_SCREENSHOTS"); dir != "" {
		p.Screenshot(filepath.Join(dir, fmt.Sprintf("cloud-%02d.png", p.steps)), 1100)
	}
}

// carryOut shows the plan of the open form, and confirms it.
func (p *managePage) carryOut(plan string, result ...string) {
	p.cloud.T.Helper()
	p.Press("Show the plan")
	p.see("Check the plan", plan)
	p.Press("Go on")
	p.SeeNo("Check the plan")
	p.see(append(result, "Done")...)
}

// guestbookWriter adds rows to the guestbook until the file "stop" exists, and lists those that were confirmed.
const guestbookWriter = `for row in $(seq 5000); do
	[ -e stop ] && break
	curl -fsS -m 20 -o /dev/null -d "text=row-$row" "$SITE" && echo "row-$row" >>confirmed
	sleep 0.5
done`

// TestCloudInTheConsole tells the story of cloud-smoke.sh in a browser, on a laptop that has no swarm at first.
func TestCloudInTheConsole(t *testing.T) {
	c := newCloudLab(t, "hetzner")
	before := c.account.List()
	page, link := c.openLaptopConsole()
	p := &managePage{Page: page, cloud: c}

	p.see("You have no swarm yet.")
	p.Press("Create a swarm")
	p.Fill("Name", "shop")
	p.Audit()
	p.carryOut("That adds about 7.75 EUR a month", "The swarm shop is ready", "on hetzner")

	advice := regexp.MustCompile(`Point your domains at ([0-9.]+)\.`)
	address := advice.FindStringSubmatch(p.Eval("document.body.innerText"))
	site := "SITE=http://" + address[1] + ":8080/; "
	c.Run(`cp -R "$ROOT/examples/guestbook" cafe && cd cafe && shoal deploy`, "http://"+address[1]+":8080")
	checkRows := func() {
		t.Helper()
		c.Run(site + `curl -fsS -o /dev/null --retry 30 --retry-delay 2 --retry-all-errors "$SITE" &&
			shoal exec cafe_db.1 psql -U postgres -Atc 'select text from entries' >stored &&
			wc -l confirmed && ! grep -vxFf stored confirmed`)
	}

	writer := c.ShellCommand(t.Context(), site+guestbookWriter)
	c.Check(writer.Start())
	p.Press("Replace a server")
	p.Fill("Server", "shop-1")
	p.Fill("Type of new servers", cloudtest.Large)
	p.carryOut("the data of cafe_data away from shop-1", "shop-1 has been replaced by shop-2")
	c.WriteFile("stop", nil)
	c.Check(writer.Wait())
	checkRows()

	p.Press("Resize")
	p.Fill("Managers", "3")
	p.carryOut("create 2 managers", "has 3 managers and 0 workers")

	p.replaceLostServer()
	checkRows()
	p.testBackups()

	p.Press("Open the console")
	p.see("node3", "node6")
	p.Load(link)

	p.Press("Connect to a swarm")
	p.Fill("Name", "view")
	p.Fill("Server", "root@"+c.Host(3).Addr)
	p.carryOut("already a manager", `context "view"`)

	p.deleteSwarm()
	if after := c.account.List(); !slices.Equal(after, before) {
		t.Errorf("the account has %q, want %q", after, before)
	}
}

func (p *managePage) replaceLostServer() {
	const lostHost = 5 // of shop-4
	p.cloud.Check(p.cloud.cutPower(p.cloud.T.Context(), lostHost))
	p.cloud.Run(`until shoal node ls | grep -q Down; do sleep 1; done`)
	p.Press("Refresh")
	p.see("needs attention", "shop-4 is not ready")

	p.Press("Replace a server")
	p.Fill("Server", "shop-4")
	p.Press("Show the plan")
	p.see("The command has failed", "this would delete data")

	p.Press("Delete data that exists only on these servers")
	p.carryOut("delete the manager shop-4", "shop-4 has been replaced by shop-5")
}

func (p *managePage) testBackups() {
	repository := p.cloud.startBucket()
	p.cloud.Run(`shoal secret create backup-key s3-key &&
		shoal backup create --all --key-secret backup-key offsite ` + repository + ` &&
		shoal backup password offsite >password && until shoal backup status >/dev/null 2>&1; do sleep 1; done`)

	p.Press("Test the backups")
	p.Fill("Backup repository", repository)
	p.Fill("File with its password", "password")
	p.Fill("File with its access key", "s3-key")
	p.carryOut("delete all of this again", "with 2 of 2 services up", "The drill has passed")
}

func (p *managePage) deleteSwarm() {
	p.Press("Delete", "Delete data that exists only on these servers", "Show the plan")
	p.see("Check the plan", "delete the manager shop-2")
	p.Press("Go on")
	p.See("to delete the swarm, type its name")

	p.Fill("Type the swarm's name", "shop")
	p.Press("Go on")
	p.see("Done", "Nothing of the swarm shop is left")
	p.SeeNo("on hetzner")
}
