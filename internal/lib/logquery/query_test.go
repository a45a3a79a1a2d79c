package logquery

import (
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
)

var matchCases = []struct {
	query, line string
	want        bool
}{
	{``, ``, true},
	{`7f3a9c`, `req=7F3A9C done`, true},
	{`7f3a9c`, `req_7f3a9c`, true},
	{`7f3a`, `req=7f3a9c`, false},
	{`err`, `stderr error err`, true},
	{`10.0.0.1`, `from 10.0.0.1:80`, true},
	{`10.0.0.1`, `from 10.0.0.12`, false},
	{`error`, "\x1b[1;31mERROR\x1b[0m x", true},
	{`größe`, `„GRÖßE“`, true},
	{`错误`, `发生错误了`, true},
	{`/api/users`, `GET /api/users/7`, true},
	{`http://a/b`, `GET http://a/b`, true},
	{`a b`, `b a`, true},
	{`a -b`, `b a`, false},
	{`a -"b c"`, `c b a`, true},
	{`"med out aft"`, `timed out after`, true},
	{`"Timed out"`, `timed out`, false},
	{`"say \"hi\" C:\d"`, `say "hi" C:\d`, true},
	{`"status":502`, `{"status":502}`, true},
	{`/5\d\d [0-9]+ms$/ get`, `GET 502 17ms`, true},
	{`/^5/`, `GET 502`, false},
	{`status=502`, `{"a":1, "status": 502}`, true},
	{`status=502`, `{"status":200,"bytes":502}`, false},
	{`status=502`, `status=5021`, false},
	{`http.level=error`, `{"http":{"Level":"ERROR"}}`, true},
	{`log.level=error`, `{"log.level":"error"}`, true},
	{`msg="timed out"`, `level=warn msg="timed out"`, true},
	{`user=jörg`, `{"user":"j\u00f6rg"}`, true},
	{`user=""`, `user=bob`, false},
	{`user=""`, `{"user":""}`, true},
	{`stream:stderr`, `x`, false},
	{`-Stream:STDERR`, `x`, true},
}

func mustParse(t *testing.T, s string) *Query {
	t.Helper()
	q, err := Parse(s)
	if err != nil {
		t.Fatal(err)
	}

	return q
}

func TestMatches(t *testing.T) {
	for _, c := range matchCases {
		if got := mustParse(t, c.query).Matcher().Matches([]byte(c.line), Stdout); got != c.want {
			t.Errorf("%s in %q: %t", c.query, c.line, got)
		}
	}
}

// An index must never skip a line that matches.
func FuzzMatchesHaveTheWords(f *testing.F) {
	for _, c := range matchCases {
		f.Add(c.query, c.line)
	}

	f.Fuzz(func(t *testing.T, query, line string) {
		TermsOfArgument(query)
		for _, text := range []string{line, line + strings.Trim(query, `"`) + line} {
			q, err := Parse(query)
			if err != nil || !q.Matcher().Matches([]byte(text), Stdout) {
				continue
			}

			for _, w := range q.Words {
				if !slices.Contains(AppendWords(nil, []byte(text)), w) {
					t.Fatalf("%q matches %q, which lacks one of its words", query, text)
				}
			}
		}
	})
}

func TestSelects(t *testing.T) {
	task := Source{"shop", "shop_API", "2", "abcdefghijklmnop"}
	for query, want := range map[string]bool{
		"service:shop_*":                   true,
		"service:shop":                     false,
		"service:db service:shop_api":      true,
		"service:db,shop_api":              true,
		"stack:shop -service:*api":         false,
		"stack:blog":                       false,
		"task:shop_api.2":                  true,
		"task:shop_api.1":                  false,
		"task:abcdefghijkl":                true,
		"task:shop_api.2.abcdefghijklmnop": true,
		"node:node?":                       true,
		"-node:id1":                        false,
	} {
		if q := mustParse(t, query); (q.SelectsTask(task) && q.SelectsNode("id1", "node1")) != want {
			t.Errorf("%s: want %t", query, want)
		}
	}
}

func TestRefusals(t *testing.T) {
	for query, want := range map[string]string{
		`"timed out`:      "not closed",
		`/(/`:             "missing closing )",
		`service: web`:    "right after the colon",
		`service:[`:       "a pattern such as",
		`stream:err`:      "stdout and stderr",
		`since:yesterday`: "give a time",
		"\xff":            "UTF-8",
		`since:2026-01-02T00:00:00Z until:2026-01-01T00:00:00Z`: "range is empty",
	} {
		if _, err := Parse(query); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", query, err)
		}
	}
}

func TestTermsOfArgument(t *testing.T) {
	for arg, want := range map[string]string{
		`timed out`:         `"timed out"`,
		`-timed out`:        `-"timed out"`,
		`"timed out"`:       `"timed out"`,
		`msg=timed out`:     `msg="timed out"`,
		`no user "bob"`:     `"no user \"bob\""`,
		`bad node: x`:       `"bad node: x"`,
		`/a b/`:             `/a b/`,
		`service:web "a b"`: `service:web|"a b"`,
	} {
		if got := strings.Join(TermsOfArgument(arg), "|"); got != want {
			t.Errorf("%s: got %s", arg, got)
		}
	}
}

func FuzzCursor(f *testing.F) {
	f.Add("17.4.task")
	f.Add("17.x")
	f.Fuzz(func(t *testing.T, text string) {
		var c, again Cursor
		if c.UnmarshalText([]byte(text)) == nil && (again.UnmarshalText([]byte(c.String())) != nil || again != c) {
			t.Fatalf("%v became %v", c, again)
		}
	})
}
