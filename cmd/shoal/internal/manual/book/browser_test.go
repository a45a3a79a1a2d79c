package book

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"shoal.dev/shoal/docs"
	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/test/testsize"
)

func TestSiteInBrowser(t *testing.T) {
	chromium := browser.Start(t)
	b := must(Load(docs.Pages))
	index := b.BuildIndex()

	// As on the download site, the manual is not at the server's root.
	server := httptest.NewServer(http.StripPrefix("/docs", must(b.BuildSite("1.2.3"))))
	t.Cleanup(server.Close)
	root := server.URL + "/docs/"

	names := []string{"readme", "console", "labels"}
	if testsize.IsFull() {
		names = append(names, "tutorial", "compose", "troubleshooting")
	}

	for _, screen := range browser.Screens() {
		tab := chromium.Open(t, root, screen)
		for _, name := range names {
			t.Run(name, func(t *testing.T) {
				tab := tab.For(t)
				tab.Load(root + must(b.AddressOf(name)))
				tab.SeeIn("h1", b.findPage(name).title())
				tab.Until("[...document.images].every((image) => image.naturalWidth > 0)")
				tab.Inspect()
			})
		}

		t.Run("search", func(t *testing.T) {
			tab := tab.For(t)
			tab.Load(root + must(b.AddressOf("team")) + SearchAddress("<b>xyzzy"))
			tab.See("“<b>xyzzy”")
			tab.Fill("Search", "xyzzy")
			tab.See("Nothing matches")

			var results []Result
			for _, query := range []string{
				"pre_start", "How are Policies logging?", "postgres healthcheck roll back", "restoring a volume's backups",
				"my VPS won't boot", "go back", "times out", "tokens",
			} {
				results = index.Search(query)
				var want []string
				for _, r := range results {
					want = append(want, root+r.Address)
				}

				tab.Fill("Search", query)
				tab.See("Best matches for “" + query + "”")
				got := tab.Eval(`[...document.querySelectorAll(".results a")].join(" ")`)
				checkEqual(t, query, strings.Fields(got), want)
			}

			tab.Audit()
			tab.Press(results[0].Title)
			tab.Until(fmt.Sprintf("location.href === %q", root+results[0].Address))
		})
	}
}
