package browser

import (
	"cmp"
	"context"
	_ "embed" // for the probe
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/performance"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/testsize"
)

// Keys without a letter, for [Page.Type].
const (
	Enter  = kb.Enter
	Escape = kb.Escape
	Down   = kb.ArrowDown
)

const screenHeight = 900

//go:embed probe.js
var probeSource string

// Page is a tab. Its methods fail the test on errors.
type Page struct {
	t       *testing.T
	ctx     context.Context
	axe     string
	options Options
}

// For returns the same tab for a subtest.
func (p *Page) For(t *testing.T) *Page {
	sub := *p
	sub.t = t
	return &sub
}

func (p *Page) watchConsole() {
	ctx, cancel := context.WithCancel(p.ctx)
	messages := chromedp.Console(ctx)
	done := make(chan struct{})
	p.t.Cleanup(func() {
		cancel()
		<-done
	})

	go func() {
		defer close(done)
		for m, err := range messages {
			if err != nil {
				return
			}

			// A refused request is for the page to report.
			if m.IsException() || m.Type == chromedp.ConsoleError && m.Source != "network" {
				p.t.Errorf("the browser reports: %s (%s:%d)", m, m.URL, m.Line)
			}
		}
	}()
}

func run[T any](p *Page, action chromedp.Action[T]) T {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, stepTimeout)
	defer cancel()

	result, err := chromedp.Run(ctx, action)
	if err != nil {
		p.t.Fatal(err)
	}
	return result
}

func call[P, R any](p *Page, command cdp.Command[P, R], params P) R {
	p.t.Helper()
	return run(p, func(ctx context.Context, _ *chromedp.Target) (R, error) {
		return chromedp.Call(ctx, command, params)
	})
}

// probe calls a function of probe.js in the page.
func probe[T any](function string, args ...string) chromedp.Action[T] {
	list, _ := json.Marshal(args) // strings always encode
	script := fmt.Sprintf("{%s\nprobe.%s(...%s ?? [])}", probeSource, function, list)
	return chromedp.Evaluate[T](script, chromedp.EvalAwaitPromise)
}

// retry repeats a step until it succeeds. If it never does, the failure includes the page's text.
func (p *Page) retry(what string, step func(context.Context) error) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, stepTimeout)
	defer cancel()

	if err := lab.Wait(ctx, what, step); err != nil {
		const inFront = "dialog[open], body:not(:has(dialog[open]))"
		p.t.Fatalf("%v\nThe page reads: %.3000s", err, run(p, probe[string]("text", inFront)))
	}
}

func (p *Page) await(function string, args ...string) {
	p.t.Helper()
	p.retry(fmt.Sprintf("%s %q", function, args), func(ctx context.Context) error {
		return chromedp.Do(ctx, probe[chromedp.Void](function, args...))
	})
}

// Use changes the screen and the means of input. The time zone stays.
func (p *Page) Use(o Options) {
	p.t.Helper()
	o.Width = cmp.Or(o.Width, 1280)
	p.options = o

	scheme := &emulation.MediaFeature{Name: "prefers-color-scheme", Value: "light"}
	if o.Dark {
		scheme.Value = "dark"
	}

	call(p, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{scheme}})
	run(p, chromedp.EmulateViewport(int64(o.Width), screenHeight))
}

// Load opens an address as a new document, even if only its fragment differs from the current one.
func (p *Page) Load(url string) {
	p.t.Helper()
	run(p, chromedp.Steps(chromedp.Navigate("about:blank"), chromedp.Navigate(url)))
}

// Visit changes the fragment of the address, as following a link within the page does.
func (p *Page) Visit(fragment string) {
	p.t.Helper()
	p.await("visit", fragment)
}

// See waits until the page shows all these texts. Any run of white space counts as one space.
func (p *Page) See(texts ...string) {
	p.t.Helper()
	p.SeeIn("body", texts...)
}

// SeeIn waits like [Page.See], within the first element that matches a CSS selector.
func (p *Page) SeeIn(selector string, texts ...string) {
	p.t.Helper()
	p.await("see", append([]string{selector}, texts...)...)
}

// SeeMessage waits for a message about an action, after those already seen. It may have faded since.
func (p *Page) SeeMessage(text string) {
	p.t.Helper()
	p.await("seeMessage", text)
}

// SeeNo waits until the page does not show a text.
func (p *Page) SeeNo(text string) {
	p.t.Helper()
	p.await("seeNo", text)
}

// Until waits until a JavaScript expression is true.
func (p *Page) Until(expression string) {
	p.t.Helper()
	p.retry(expression, func(ctx context.Context) error {
		ok, err := chromedp.Run(ctx, chromedp.Evaluate[bool]("Boolean("+expression+")"))
		if err == nil && !ok {
			return errors.New("it is false")
		}
		return err
	})
}

// Eval returns the value of a JavaScript expression as a string.
func (p *Page) Eval(expression string) string {
	p.t.Helper()
	return run(p, chromedp.Evaluate[string]("String("+expression+")"))
}

// Cookies returns the cookies that the browser would send to an address, as NAME=VALUE.
func (p *Page) Cookies(url string) (pairs []string) {
	p.t.Helper()
	type jar struct {
		Cookies []struct {
			Name  string `json:"name"`
			Value string `json:"value"`
		} `json:"cookies"`
	}

	command := cdp.Command[map[string][]string, jar]{Method: "Network.getCookies"}
	for _, c := range call(p, command, map[string][]string{"urls": {url}}).Cookies {
		pairs = append(pairs, c.Name+"="+c.Value)
	}
	return pairs
}

// Press activates the enabled links, buttons or checkboxes with these names, one after another. It looks in the open
// dialog if there is one, and otherwise takes the first in the page.
func (p *Page) Press(names ...string) {
	p.t.Helper()
	for _, name := range names {
		p.reach("button", name)
		if p.options.Keyboard {
			p.Type(run(p, probe[string]("activationKey")))
		}

		p.await("painted")
	}
}

// Fill replaces the text of the field with this label.
func (p *Page) Fill(label, text string) {
	p.t.Helper()
	p.reach("field", label)
	p.await("selectAll")
	call(p, input.InsertText, input.InsertTextParams{Text: text})
}

// ChooseFile gives the page's field for files one with this name and content.
func (p *Page) ChooseFile(name, content string) {
	p.t.Helper()
	p.await("chooseFile", name, content)
}

// Download presses a button, and returns the content of the file that the browser then saves under a name.
func (p *Page) Download(button, name string) (content []byte) {
	p.t.Helper()
	dir, tab := p.t.TempDir(), chromedp.FromContext(p.ctx)
	run(p, func(ctx context.Context, _ *chromedp.Target) (cdp.Empty, error) {
		return chromedp.CallBrowser(ctx, browser.SetDownloadBehavior, browser.SetDownloadBehaviorParams{
			Behavior:         browser.SetDownloadBehaviorBehaviorAllow,
			BrowserContextID: tab.BrowserContextID,
			DownloadPath:     dir,
		})
	})

	p.Press(button)
	p.retry("the browser has saved "+name, func(context.Context) (err error) {
		content, err = os.ReadFile(filepath.Join(dir, name))
		return err
	})
	return content
}

// Drag moves the mouse with its button held, across the first element that matches a CSS selector. The positions are
// shares of its width.
func (p *Page) Drag(selector string, from, to float64) {
	p.t.Helper()
	box := run(p, probe[map[string]float64]("box", selector))
	y := box["y"] + box["height"]/2
	run(p, chromedp.DragAndDropXY(box["x"]+from*box["width"], y, box["x"]+to*box["width"], y))
}

// Type sends keys to the element that has the focus.
func (p *Page) Type(keys string) {
	p.t.Helper()

	// All bear one time, since a list forgets what was typed into it after a pause of a second.
	now := input.TimeSinceEpoch(float64(time.Now().UnixMilli()) / 1000)
	for _, key := range keys {
		// The character goes with the key's press, so that a page can suppress it as it can a real one.
		events := kb.Encode(key)
		down, up := *events[0], *events[len(events)-1]
		down.Text, down.Timestamp = events[1].Text, now

		call(p, input.DispatchKeyEvent, down)
		call(p, input.DispatchKeyEvent, up)
	}
}

// reach clicks a control or, with the keyboard, moves the focus to it.
func (p *Page) reach(kind, name string) {
	p.t.Helper()
	p.retry(fmt.Sprintf("the %s %q is reached", kind, name), func(ctx context.Context) error {
		if p.options.Keyboard {
			return tabTo(ctx, kind, name)
		}
		return click(ctx, kind, name)
	})
}

func click(ctx context.Context, kind, name string) error {
	point, err := chromedp.Run(ctx, probe[[]float64]("aim", kind, name))
	if err != nil {
		return err
	}
	if err := chromedp.Do(ctx, chromedp.MouseClickXY(point[0], point[1])); err != nil {
		return err
	}

	// An error here means that the click has led to another document.
	if missed, _ := chromedp.Run(ctx, probe[bool]("missed")); missed {
		return errors.New("it has moved, or something covers it")
	}
	return nil
}

func tabTo(ctx context.Context, kind, name string) error {
	for {
		direction, err := chromedp.Run(ctx, probe[int]("direction", kind, name))
		if err != nil || direction == 0 {
			return err
		}

		key := chromedp.KeyEvent(kb.Tab)
		if direction < 0 {
			key = chromedp.KeyEvent(kb.Tab, chromedp.KeyModifiers(kb.ModifierShift))
		}
		if err := chromedp.Do(ctx, key); err != nil {
			return err
		}
	}
}

// Inspect reports what sticks out of the screen or of its box sideways. In a [Full] run it calls [Page.Audit].
func (p *Page) Inspect() {
	p.t.Helper()
	if testsize.IsFull() {
		p.Audit()
	} else {
		p.checkFit()
	}
}

// checkFit also takes a picture for a person to check, if SHOAL_SCREENSHOTS names a directory.
func (p *Page) checkFit() {
	p.t.Helper()
	p.await("painted")
	p.report(run(p, probe[[]string]("overflows")))

	if dir := os.Getenv("SHOAL_SCREENSHOTS"); dir != "" {
		name := fmt.Sprintf("%s-%s.png", strings.ReplaceAll(p.t.Name(), "/", "-"), p.options)
		p.Screenshot(filepath.Join(dir, name), 1300)
	}
}

// Audit reports what sticks out sideways, and what axe-core finds against WCAG 2.2 AA. The page must be at rest.
func (p *Page) Audit() {
	p.t.Helper()
	if p.Eval("typeof axe") == "undefined" {
		run(p, chromedp.Evaluate[chromedp.Void](p.axe))
	}

	p.checkFit()
	p.report(run(p, probe[[]string]("violations")))
}

func (p *Page) report(findings []string) {
	p.t.Helper()
	for _, finding := range findings {
		p.t.Errorf("%s: %s", p.options, finding)
	}
}

// Screenshot writes the top of the page to a PNG file, on a screen of the given height.
func (p *Page) Screenshot(file string, height int) {
	p.t.Helper()
	run(p, chromedp.EmulateViewport(int64(p.options.Width), int64(height)))
	p.Eval("scrollTo(0, 0)")
	if err := os.WriteFile(file, run(p, chromedp.CaptureScreenshot()), 0o644); err != nil {
		p.t.Fatal(err)
	}

	p.Use(p.options)
}

// MeasureCPU returns the CPU time that the page's main thread spends during work and until the result is painted.
func (p *Page) MeasureCPU(work func()) time.Duration {
	p.t.Helper()
	call(p, performance.Enable, performance.EnableParams{TimeDomain: performance.EnableTimeDomainThreadTicks})
	defer call(p, performance.Disable, cdp.Empty{})

	before := p.readCPUTime()
	work()
	p.await("painted")
	return p.readCPUTime() - before
}

func (p *Page) readCPUTime() time.Duration {
	p.t.Helper()
	for _, metric := range call(p, performance.GetMetrics, cdp.Empty{}).Metrics {
		if metric.Name == "TaskDuration" {
			return time.Duration(metric.Value * float64(time.Second))
		}
	}

	p.t.Fatal("the browser does not measure TaskDuration")
	return 0
}
