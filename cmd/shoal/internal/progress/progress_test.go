package progress

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// newTestPrinter returns a printer with a clock that the test moves.
func newTestPrinter() (p *Printer, out *strings.Builder, now *time.Time) {
	out, now = &strings.Builder{}, &time.Time{}
	return &Printer{
		out:    out,
		err:    out,
		now:    func() time.Time { return *now },
		logged: map[string]bool{},
	}, out, now
}

func TestLogGetsAllOutputAndFewStatuses(t *testing.T) {
	p, out, now := newTestPrinter()
	s := p.Start("Building web")
	s.Status("too early")
	fmt.Fprint(s, "one\n10%\r100%\x1b\ntw")
	fmt.Fprint(s, "o")

	for range 10 {
		*now = now.Add(10 * time.Second)
		s.Status("sending")
	}
	s.Done()
	s.Fail()

	want := "Building web\n    | one\n    | 100%\nBuilding web: sending\nBuilding web: sending\n    | two\n" +
		"Building web: 100 s\n"
	if out.String() != want {
		t.Errorf("got %q, want %q", out, want)
	}
}

func TestQuoteDropsColors(t *testing.T) {
	if got, want := Quote("\x1b[31mapp crashed\x1b[39m\n"), "    | app crashed"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

var eraseLines = regexp.MustCompile(`\r\x1b\[(\d+)A\x1b\[J`)

// render returns the lines that a terminal shows after the output.
func render(output string) (lines []string) {
	erased := eraseLines.FindAllStringSubmatch(output, -1)
	for i, text := range eraseLines.Split(output, -1) {
		for line := range strings.Lines(text) {
			lines = append(lines, strings.TrimSuffix(line, "\n"))
		}
		if i < len(erased) {
			n, _ := strconv.Atoi(erased[i][1])
			lines = lines[:len(lines)-n]
		}
	}
	return lines
}

func TestTerminalKeepsOnlyResultsAndFailedOutput(t *testing.T) {
	p, out, _ := newTestPrinter()
	p.size = func() (uint, uint) { return 3, 40 }

	good, bad := p.Start("Building "+strings.Repeat("a", 50)), p.Start("Building b")
	fmt.Fprintln(good, "fine")
	fmt.Fprintln(bad, "broken")
	p.Warnf("careful")

	p.mu.Lock()
	live := render(out.String())[1:]
	p.mu.Unlock()
	if len(live) != 2 || len([]rune(live[0])) != 39 {
		t.Errorf("got the live lines %q, want two that fit the terminal", live)
	}

	good.End("a is built")
	bad.Fail()
	got := strings.Join(render(out.String()), "\n")
	if want := "WARNING: careful\na is built\nBuilding b: failed after 0 s\n    | broken"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestWrap(t *testing.T) {
	long := strings.Repeat("x", 90)
	got := Wrap(strings.Repeat("word ", 17)+long+" end", "  ")
	if want := strings.Repeat("word ", 15) + "word\n  word\n  " + long + "\n  end"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLogGetsDetailsOnce(t *testing.T) {
	p, out, now := newTestPrinter()
	s := p.StartQuietly("web")
	for _, details := range []string{"", "  cause\n", "  cause\n"} {
		*now = now.Add(logInterval)
		s.SetDetails(details)
		s.Status("0/1")
	}

	if want := "web: 0/1\nweb: 0/1\n  cause\n"; out.String() != want {
		t.Errorf("got %q, want %q", out, want)
	}
}
