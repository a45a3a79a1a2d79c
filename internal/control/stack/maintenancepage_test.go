package stack_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestAPageInAnotherEncodingIsRefused(t *testing.T) {
	w := newEdgeSwarm(t)
	for page, want := range map[string]string{
		"<meta charset=\"windows-1252\">\nZur\ufffdck": "line 2 of the",
		"\x82\xa0":             "save the file as UTF-8",
		"\x1b$B$\"\x1b(B":      "save the file as UTF-8",
		"<\x00h\x001\x00>\x00": "save the file as UTF-8",
	} {
		w.refuseMaintenance(w.anna, "shop", maintenanceRequest{IsOn: true, Page: &page}, want)
	}
}

func TestAPageThatLoadsFromItsSiteGetsAWarning(t *testing.T) {
	w := newEdgeSwarm(t)
	for page, want := range map[string]string{
		`<IMG alt="a > b" SRC=logo.png>`:                                   `"logo.png"`,
		`<link href="/site.css?v=1" rel="stylesheet">`:                     `"/site.css"`,
		`<style>body { background: url('bg.jpg') }</style>`:                `"bg.jpg"`,
		`<img src=a><img src=b><img src=a><img src=c><img src=d>`:          `"a", "b", "c" and more`,
		`<img src="data:image/png;base64,AA"><img src="//cdn.test/a.png">`: "",
		`<a href="/">Zurück</a><!-- <img src=a> --> url(b)`:                "",
		`<base href="https://cdn.test/"><img src=logo.png>`:                "",
	} {
		m, err := w.SetStackMaintenance(w.anna, "shop", maintenanceRequest{IsOn: true, Page: &page})
		w.want(err, "")
		if got := fmt.Sprint(m.Warnings); !strings.Contains(got, want) || (want == "") != (len(m.Warnings) == 0) {
			t.Errorf("got %s for %s, want %q", got, page, want)
		}
	}
}
