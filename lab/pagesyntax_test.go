package lab_test

import (
	"fmt"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// pageStep is a command of a page, or a file that it writes. TestPages describes how a page states them.
type pageStep struct {
	line     int
	host     int // 0 is the client
	command  string
	file     string   // in place of a command
	lines    []string // the expected output, or the file's text
	retried  bool
	anyOrder bool
}

var (
	prompt          = regexp.MustCompile(`^(node([0-9]+)|client)?\$ (.*)$`)
	blockTitle      = regexp.MustCompile(`\btitle="([^"]*)"`)
	checkComment    = regexp.MustCompile(`^<!-- check: (.+?) =>(.*)-->$`)
	readOnlyCommand = regexp.MustCompile(
		`\b(ls|ps|inspect|explain|logs|info|curl|dig|top --(since|requests)|service schedule|service autoscale)\b`)
)

// parsePage returns the steps of a page.
func parsePage(text string) ([]pageStep, error) {
	var steps []pageStep
	anyOrder := false
	lines := strings.Split(text, "\n")
	for i := 0; i < len(lines); i++ {
		line, number := strings.TrimSpace(lines[i]), i+1
		if line == "<!-- any order -->" {
			anyOrder = true
		}

		if strings.HasPrefix(line, "<!-- check:") {
			check, err := parseCheck(line, number)
			if err != nil {
				return nil, err
			}

			steps = append(steps, check)
		}

		if !strings.HasPrefix(line, "```") {
			continue
		}

		length := slices.IndexFunc(lines[i+1:], func(l string) bool { return strings.TrimSpace(l) == "```" })
		if length < 0 {
			return nil, fmt.Errorf("line %d: the block does not end", number)
		}

		block := lines[i+1:][:length]
		i += length + 1
		if title := blockTitle.FindStringSubmatch(line); title != nil {
			if !filepath.IsLocal(title[1]) {
				return nil, fmt.Errorf("line %d: %q is outside the page's directory", number, title[1])
			}

			steps = append(steps, pageStep{line: number, file: title[1], lines: block})
		} else if line == "```console" {
			commands, err := parseConsole(block, number+1, anyOrder)
			if err != nil {
				return nil, err
			}

			steps = append(steps, commands...)
			anyOrder = false
		}
	}

	return steps, nil
}

// parseConsole returns the commands of a console block, whose text begins at line first of the page.
func parseConsole(block []string, first int, anyOrder bool) ([]pageStep, error) {
	var steps []pageStep
	for i := 0; i < len(block); i++ {
		host, command, ok := cutPrompt(block[i])
		if !ok && len(steps) == 0 {
			return nil, fmt.Errorf("line %d: output before the first command", first+i)
		}

		if !ok {
			last := &steps[len(steps)-1]
			last.lines = append(last.lines, block[i])
			continue
		}

		step := pageStep{line: first + i, host: host, anyOrder: anyOrder}
		for strings.HasSuffix(command, `\`) && i+1 < len(block) {
			i++
			command += "\n" + block[i]
		}

		step.command = command
		step.retried = readOnlyCommand.MatchString(command)
		steps = append(steps, step)
	}

	return steps, nil
}

// parseCheck returns the step of a "check:" comment.
func parseCheck(comment string, line int) (pageStep, error) {
	m := checkComment.FindStringSubmatch(comment)
	if m == nil {
		return pageStep{}, fmt.Errorf("line %d: want <!-- check: COMMAND => OUTPUT --> on one line", line)
	}

	host, command, _ := cutPrompt(m[1])
	want := strings.Split(strings.TrimSpace(m[2]), `\n`)
	return pageStep{line: line, host: host, command: command, lines: want, retried: true}, nil
}

// cutPrompt returns the host that a line's prompt selects, and the rest. Without a prompt, the host is 1.
func cutPrompt(line string) (host int, command string, found bool) {
	m := prompt.FindStringSubmatch(line)
	switch {
	case m == nil:
		return 1, line, false
	case m[1] == "":
		return 1, m[3], true
	case m[1] == "client":
		return 0, m[3], true
	}

	host, _ = strconv.Atoi(m[2])
	return host, m[3], true
}

// matchOutput returns an error if a command's output does not match the page.
func matchOutput(page []string, output string, anyOrder bool) error {
	want, got := collapseSpace(page), collapseSpace(strings.Split(output, "\n"))
	if anyOrder && matchInAnyOrder(want, got) || matchInOrder(want, got) {
		return nil
	}

	return fmt.Errorf("the page says\n\t%s\nand it printed\n\t%s", strings.Join(want, "\n\t"), strings.Join(got, "\n\t"))
}

// collapseSpace returns the lines that are not empty, with one space between their words.
func collapseSpace(lines []string) []string {
	var out []string
	for _, line := range lines {
		if words := strings.Fields(line); len(words) > 0 {
			out = append(out, strings.Join(words, " "))
		}
	}

	return out
}

// linePattern returns a regular expression for a line of a page, with its end.
func linePattern(line string) string {
	if line == "…" {
		return `(?:.*\n)*`
	}

	return strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*") + `\n`
}

func matchInOrder(want, got []string) bool {
	var pattern, text strings.Builder
	for _, line := range want {
		pattern.WriteString(linePattern(line))
	}
	for _, line := range got {
		text.WriteString(line + "\n")
	}

	return regexp.MustCompile("^" + pattern.String() + "$").MatchString(text.String())
}

// matchInAnyOrder reports whether each wanted line matches a printed line of its own, and none is left over unless a
// line is "…".
func matchInAnyOrder(want, got []string) bool {
	next := slices.IndexFunc(want, func(line string) bool { return line != "…" })
	if next < 0 {
		return len(want) > 0 || len(got) == 0
	}

	without := func(lines []string, i int) []string { return slices.Delete(slices.Clone(lines), i, i+1) }
	pattern := regexp.MustCompile("^" + linePattern(want[next]) + "$")
	for i, line := range got {
		if pattern.MatchString(line+"\n") && matchInAnyOrder(without(want, next), without(got, i)) {
			return true
		}
	}

	return false
}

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
	want := []pageStep{
		{line: 4, host: 1, command: "shoal a \\\n    b", lines: []string{"out 1"}},
		{line: 7, host: 2, command: "shoal c"},
		{line: 8, host: 0, command: "curl x", lines: []string{"out 2", "out 3"}, retried: true},
		{line: 17, file: "site/compose.yaml", lines: []string{"a:", "  b: 1"}},
		{line: 22, host: 1, command: "first", anyOrder: true},
		{line: 24, host: 3, command: "d --e", lines: []string{"1", "2"}, retried: true},
		{line: 25, host: 1, command: "f", lines: []string{""}, retried: true},
		{line: 27, host: 1, command: "second"},
	}
	if got, err := parsePage(page); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v\nwant %+v", got, err, want)
	}

	for _, bad := range []string{
		"```console\nout\n```", "```console\n$ x\n", "<!-- check: x -->", "```yaml title=\"../x\"\n```",
	} {
		if _, err := parsePage(bad); err == nil {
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
			if err := matchOutput(strings.Split(tt.want, "\n"), tt.got, false); (err == nil) != tt.ok {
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
			if err := matchOutput(strings.Split(tt.want, "\n"), tt.got, true); (err == nil) != tt.ok {
				t.Errorf("got %v, want a match: %v", err, tt.ok)
			}
		})
	}
}
