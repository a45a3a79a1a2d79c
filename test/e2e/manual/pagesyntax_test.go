package manual_test

import (
	"reflect"
	"strings"
	"testing"

	"shoal.dev/shoal/test/e2e"
)

func TestParsePage(t *testing.T) {
	page := strings.ReplaceAll(`# A

~~~console
$ shoal a \
    b
out 1
node2$ shoal c
client$ curl x
out 2
out 3
~~~

~~~
$ not run
~~~
<!-- any order -->
~~~yaml title="site/compose.yaml"
a:
  b: 1
~~~
~~~console
$ first
~~~
<!-- check: node3$ d --e => 1\n2 -->
<!-- check: f => -->
~~~console
$ second
~~~
`, "~", "`")
	want := []e2e.PageStep{
		{Line: 4, Host: 1, Command: "shoal a \\\n    b", Lines: []string{"out 1"}},
		{Line: 7, Host: 2, Command: "shoal c"},
		{Line: 8, Host: 0, Command: "curl x", Lines: []string{"out 2", "out 3"}, Retried: true},
		{Line: 17, File: "site/compose.yaml", Lines: []string{"a:", "  b: 1"}},
		{Line: 22, Host: 1, Command: "first", AnyOrder: true},
		{Line: 24, Host: 3, Command: "d --e", Lines: []string{"1", "2"}, Retried: true},
		{Line: 25, Host: 1, Command: "f", Lines: []string{""}, Retried: true},
		{Line: 27, Host: 1, Command: "second"},
	}
	if got, err := e2e.ParsePage(page); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v\nwant %+v", got, err, want)
	}

	for _, bad := range []string{
		"```console\nout\n```", "```console\n$ x\n", "<!-- check: x -->", "```yaml title=\"../x\"\n```",
	} {
		if _, err := e2e.ParsePage(bad); err == nil {
			t.Errorf("no error for %q", bad)
		}
	}
}

func TestMatches(t *testing.T) {
	tests := []struct {
		name, want, got string
		ok              bool
	}{
		{"same", "a b\nc", "a b\nc\n", true},
		{"columns", "ID   NAME\nx    y", "ID NAME\nx            y\n", true},
		{"other", "a", "b", false},
		{"more than the page says", "a", "a\nb", false},
		{"less", "a\nb", "a", false},
		{"nothing", "", "", true},
		{"nothing, and something", "", "a", false},
		{"part of a line", "id … end", "id x y end", true},
		{"not over lines", "id … end", "id x\ny end", false},
		{"any lines", "a\n…\nz", "a\nb\nc\nz", true},
		{"no lines", "a\n…\nz", "a\nz", true},
		{"any lines, wrong end", "a\n…\nz", "a\nb", false},
		{"no pattern but ours", "a.c (x)", "abc (x)", false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if err := e2e.MatchOutput(strings.Split(tt.want, "\n"), tt.got, false); (err == nil) != tt.ok {
				t.Errorf("matches: %v", err)
			}
		})
	}
}

func TestMatchesInAnyOrder(t *testing.T) {
	tests := []struct {
		name, want, got string
		ok              bool
	}{
		{"swapped", "a\nb", "b\na", true},
		{"a line counts once", "a\na", "a\nb", false},
		{"more than the page says", "a\nb", "b\nc\na", false},
		{"further lines", "a\nb\n…", "b\nc\na", true},
		{"further lines, one missing", "a\nb\n…", "c\na", false},
		{"a wide pattern leaves a narrow one its line", "x …\nx 1", "x 1\nx 2", true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if err := e2e.MatchOutput(strings.Split(tt.want, "\n"), tt.got, true); (err == nil) != tt.ok {
				t.Errorf("got %v, want a match: %v", err, tt.ok)
			}
		})
	}
}
