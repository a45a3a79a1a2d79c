package browser

import (
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// An audit without findings means something only if a bad page has some.
func TestBadPageHasFindings(t *testing.T) {
	const page = `data:text/html,<p style="width: 400px; color: silver">faint</p><button></button>
		<div class="card" style="width: 9px; overflow: clip">clipped</div>`
	p := Start(t).Open(t, page, Options{Width: 320})
	run(p, chromedp.Evaluate[chromedp.Void](p.axe))

	findings := slices.Concat(run(p, probe[[]string]("overflows")), run(p, probe[[]string]("violations")))
	for _, want := range []string{"content in 320 px", "content in 9 px", "color-contrast", "button-name"} {
		if !strings.Contains(strings.Join(findings, "\n"), want) {
			t.Errorf("%q is not among the findings: %q", want, findings)
		}
	}
}
