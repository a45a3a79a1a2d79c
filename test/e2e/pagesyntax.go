package e2e

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// PageStep is a command of a page, or a file that it writes. TestPages describes how a page states them.
type PageStep struct {
	Line     int
	Host     int // 0 is the client
	Command  string
	File     string   // in place of a command
	Lines    []string // the expected output, or the file's text
	Retried  bool
	AnyOrder bool
}

var (
	prompt          = regexp.MustCompile(`^(node([0-9]+)|client)?\$ (.*)$`)
	blockTitle      = regexp.MustCompile(`\btitle="([^"]*)"`)
	checkComment    = regexp.MustCompile(`^<!-- check: (.+?) =>(.*)-->$`)
	readOnlyCommand = regexp.MustCompile(
		`\b(ls|ps|inspect|explain|logs|info|curl|dig|top --(since|requests)|service schedule|service autoscale)\b`)
)

// ParsePage returns the steps of a page.
func ParsePage(text string) ([]PageStep, error) {
	var steps []PageStep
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

			steps = append(steps, PageStep{Line: number, File: title[1], Lines: block})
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
func parseConsole(block []string, first int, anyOrder bool) ([]PageStep, error) {
	var steps []PageStep
	for i := 0; i < len(block); i++ {
		host, command, ok := cutPrompt(block[i])
		if !ok && len(steps) == 0 {
			return nil, fmt.Errorf("line %d: output before the first command", first+i)
		}

		if !ok {
			last := &steps[len(steps)-1]
			last.Lines = append(last.Lines, block[i])
			continue
		}

		step := PageStep{Line: first + i, Host: host, AnyOrder: anyOrder}
		for strings.HasSuffix(command, `\`) && i+1 < len(block) {
			i++
			command += "\n" + block[i]
		}

		step.Command = command
		step.Retried = readOnlyCommand.MatchString(command)
		steps = append(steps, step)
	}

	return steps, nil
}

// parseCheck returns the step of a "check:" comment.
func parseCheck(comment string, line int) (PageStep, error) {
	m := checkComment.FindStringSubmatch(comment)
	if m == nil {
		return PageStep{}, fmt.Errorf("line %d: want <!-- check: COMMAND => OUTPUT --> on one line", line)
	}

	host, command, _ := cutPrompt(m[1])
	want := strings.Split(strings.TrimSpace(m[2]), `\n`)
	return PageStep{
		Line:    line,
		Host:    host,
		Command: command,
		Lines:   want,
		Retried: true,
	}, nil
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

// MatchOutput returns an error if a command's output does not match the page.
func MatchOutput(page []string, output string, anyOrder bool) error {
	want, got := collapseSpace(page), collapseSpace(strings.Split(output, "\n"))
	if anyOrder && matchInAnyOrder(want, got) || matchInOrder(want, got) {
		return nil
	}

	return fmt.Errorf("the page says\n\t%s\nand it printed\n\t%s", strings.Join(want, "\n\t"),
		strings.Join(got, "\n\t"))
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
