package logsearch

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/docker/cli/cli"

	"shoal.dev/shoal/internal/lib/logquery"
)

func TestBuildQuery(t *testing.T) {
	now := time.Date(2026, 12, 20, 9, 0, 0, 0, time.FixedZone("", 3600))
	got, err := buildQuery([]string{"timed out", "until:06:00"}, "22:00", "", now)
	want := `"timed out" since:2026-12-19T22:00:00+01:00 until:2026-12-20T06:00:00+01:00`
	if strings.Join(got, " ") != want {
		t.Errorf("got %v, %v", got, err)
	}

	if _, err := buildQuery([]string{"since:1h"}, "7d", "", now); err == nil {
		t.Error("two starts are accepted")
	}
}

func TestSearch(t *testing.T) {
	const down = `"Missing":[{"Node":"n","Why":"down"}]`
	const warning = "WARNING: logs of n are missing: down\n"
	for name, c := range map[string]struct {
		pages  map[string]string // by limit and cursor
		follow bool
		want   string
		code   int // -1 for any other error
	}{
		"nothing":        {pages: map[string]string{"2 ": `{"Before":""}`}, code: 1},
		"a missing node": {map[string]string{"2 ": `{` + down + `}`}, false, warning, 2},
		"cut short":      {pages: map[string]string{"2 ": `{"Text":"a"}`}, code: -1},
		"short pages": {want: "a\nb\n" + warning, pages: map[string]string{
			"2 ":     `{"Text":"b"} {"Before":"9.0.",` + down + `}`,
			"1 9.0.": `{"Before":"8.0.",` + down + `}`,
			"1 8.0.": `{"Text":"a"} {"Before":"7.0."}`,
		}},
		"following": {map[string]string{
			"2 ":     `{"Text":"b"} {"Before":"9.0."} {"Text":"c"} {` + down + `}`,
			"1 9.0.": `{"Text":"a"} {"Before":""}`,
		}, true, "a\nb\nc\n" + warning, -1},
	} {
		var out strings.Builder
		s := &search{tail: 2, follow: c.follow}
		s.out, s.err = &out, &out
		s.format, _ = newFormatter("{{.Text}}")
		s.get = func(v url.Values) (*http.Response, error) {
			return &http.Response{
				Body: io.NopCloser(strings.NewReader(c.pages[v.Get("limit")+" "+v.Get("before")])),
			}, nil
		}

		var status cli.StatusError
		if err := s.run(); err != nil && !errors.As(err, &status) {
			status.StatusCode = -1
		}

		if out.String() != c.want || status.StatusCode != c.code {
			t.Errorf("%s: code %d and %q", name, status.StatusCode, &out)
		}
	}
}

func TestControlCharactersStayText(t *testing.T) {
	l := &logquery.Line{Node: "n", Source: logquery.Source{Service: "web", Slot: "2"}, Text: "\x1b[31mred\x1b[2J\rü"}
	if got, _ := formatText(l); !strings.HasSuffix(got, `  web.2@n  red\x1b[2J\x0dü`) {
		t.Errorf("got %q", got)
	}
}
