// Package browser drives a headless Chromium as a person would: it finds controls by their names, and reaches them with
// the mouse or with the Tab key. Every step waits for its condition. A script error or a breach of the page's content
// policy fails the test.
package browser

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/need"
	"shoal.dev/shoal/test/testsize"
)

// stepTimeout is generous, because the tests share their machine.
const stepTimeout = 2 * time.Minute

// Browser is a running Chromium.
type Browser struct {
	ctx context.Context
	axe string // the source of axe-core
}

// Options describe a user and a screen. The zero value is a mouse and a light screen of 1280 pixels, in UTC.
type Options struct {
	Width    int
	Dark     bool
	Keyboard bool
	Zone     string
}

// String returns a name for a subtest.
func (o Options) String() string {
	colors := map[bool]string{false: "light", true: "dark"}
	input := map[bool]string{false: "mouse", true: "keyboard"}
	return fmt.Sprintf("%d-%s-%s", o.Width, colors[o.Dark], input[o.Keyboard])
}

// Screens returns all widths in both color schemes at full size, and otherwise the two that differ most.
func Screens() []Options {
	screens := []Options{{Width: 1280}, {Width: 320, Dark: true}}
	if !testsize.IsFull() {
		return screens
	}

	others := []Options{{Width: 1280, Dark: true}, {Width: 390}, {Width: 390, Dark: true}, {Width: 320}}
	return append(screens, others...)
}

// Start runs Chromium until the test ends. It resolves no host names, unless the extra options say otherwise.
func Start(t *testing.T, extra ...chromedp.ExecAllocatorOption) *Browser {
	t.Helper()
	program, axe := findTools(t)
	options := slices.Concat(chromedp.DefaultExecAllocatorOptions[:], []chromedp.ExecAllocatorOption{
		chromedp.ExecPath(program),
		chromedp.StartTimeout(stepTimeout),
		// Chromium sets this variable on a second thread while it starts. Adding one moves the environment in memory,
		// which crashes a getenv on the main thread. Replacing one does not.
		chromedp.Env("FC_FONTATIONS=1"),
		chromedp.DisableGPU,
		chromedp.Flag("no-sandbox", os.Geteuid() == 0), // root cannot have one
		chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("disable-component-update", true),
		chromedp.Flag("disable-smooth-scrolling", true),
		chromedp.Flag("font-render-hinting", "none"),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
	}, extra)

	ctx, stop := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(stop)
	ctx, cancel := chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	if err := chromedp.Do(ctx); err != nil {
		t.Fatalf("starting %s: %v", program, err)
	}

	return &Browser{ctx: ctx, axe: string(axe)}
}

func findTools(t *testing.T) (program string, axe []byte) {
	t.Helper()
	if testing.Short() {
		t.Skip("a browser takes its time, and -short was asked for")
	}

	root, rootErr := lab.FindRoot()
	program, programErr := exec.LookPath(cmp.Or(os.Getenv("SHOAL_BROWSER"), "chromium"))
	axe, axeErr := os.ReadFile(filepath.Join(root, "internal/api/console/web/node_modules/axe-core/axe.min.js"))
	if err := cmp.Or(rootErr, programErr, axeErr); err != nil {
		need.Missing(t, "%v: run make web-tools", err)
	}

	return program, axe
}

// Open shows an address in a new tab with cookies and storage of its own, until the test ends.
func (b *Browser) Open(t *testing.T, url string, o Options) *Page {
	t.Helper()
	ctx, cancel := chromedp.NewContext(b.ctx, chromedp.WithNewBrowserContext())
	t.Cleanup(cancel)
	if err := chromedp.Do(ctx); err != nil {
		t.Fatal(err)
	}

	p := &Page{t: t, ctx: ctx, axe: b.axe}
	p.watchConsole()
	call(p, emulation.SetFocusEmulationEnabled, emulation.SetFocusEmulationEnabledParams{Enabled: true})
	call(p, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: cmp.Or(o.Zone, "UTC")})
	p.Use(o)
	p.Load(url)
	return p
}
