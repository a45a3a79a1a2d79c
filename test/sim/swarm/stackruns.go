package swarm

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/test/need"
)

// replays is how often a failure gets to show again. A history fixes all steps, but not the order of goroutines.
const replays = 3

// Simulation plays histories with the product's client.
type Simulation struct {
	Client Client
	// Shrinks makes a failing history shrink itself, which takes some dozen runs.
	Shrinks bool
	// Traces prints the trace of every history, and not only of one that fails.
	Traces bool
}

// CheckScenarios plays each text file of a folder.
func (s Simulation) CheckScenarios(t *testing.T, dir fs.FS) {
	names, err := fs.Glob(dir, "*.txt")
	if err != nil || len(names) == 0 {
		t.Fatalf("got the scenarios %v and the error %v, want some", names, err)
	}

	for _, name := range names {
		t.Run(strings.TrimSuffix(name, ".txt"), func(t *testing.T) {
			text, err := fs.ReadFile(dir, name)
			if err != nil {
				t.Fatal(err)
			}
			s.CheckHistory(t, string(text))
		})
	}
}

// CheckHistory plays the text of a history.
func (s Simulation) CheckHistory(t *testing.T, text string) { s.check(t, parseHistory(text)) }

// check plays a history, and fails the test if it breaks a rule.
func (s Simulation) check(t *testing.T, h stackHistory) {
	switch played := s.play(t, h); {
	case len(played.findings) > 0:
		s.reportFailure(t, h, played.findings[0], played.trace)
	case s.Traces:
		t.Log(strings.Join(played.trace, "\n"))
	}
}

func (s Simulation) play(t *testing.T, h stackHistory) playedHistory {
	played, err := h.play(t, s.Client)
	if errors.Is(err, errCannotMount) {
		need.Missing(t, "%v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return played
}

// reportFailure prints the trace, and then the smallest history that breaks the same rule.
func (s Simulation) reportFailure(t *testing.T, h stackHistory, first finding, trace []string) {
	failure := first
	failsAlike := func(other stackHistory) bool {
		played := s.play(t, other)
		i := slices.IndexFunc(played.findings, func(f finding) bool { return f.rule == first.rule })
		if i >= 0 {
			failure, trace = played.findings[i], played.trace
		}
		return i >= 0
	}

	// A history's own expectations would fail without the steps that they are about.
	h.steps = h.steps[:min(first.step+1, len(h.steps))]
	mayShrink := s.Shrinks && first.rule != ruleExpectation
	if mayShrink && slices.ContainsFunc(slices.Repeat([]stackHistory{h}, replays), failsAlike) {
		h = h.shrink(failsAlike)
	}

	// The finding stands before and after the trace, since a log may be cut at either end.
	t.Errorf("%s: %s\n\n%s\n\nThe rule %[1]q is broken. Save this in cmd/shoal/testdata/histories to replay it:\n\n%[4]s",
		failure.rule, failure.message, strings.Join(trace, "\n"),
		strings.Replace(h.describe(failure), "\n=> ", "\n# => ", 1))
}

// CheckSimultaneousDeploys has two clients deploy six services at once, again and again. One release must run each
// time, and its client must say so.
func (s Simulation) CheckSimultaneousDeploys(t *testing.T, pairs int) {
	const pair = "edit workers 5\nshoal deploy &\nedit workers 5\n? shoal deploy\nexpect one-winner\n"
	const start = "app three-managers external-database pause stop-first\nvisitors away\n"
	s.CheckHistory(t, start+strings.Repeat(pair, pairs))
}

// CheckCrashesInADeploy crashes the leader just before and after each of the first writes of a deploy. All of it must
// arrive or nothing, and repeating it must leave exactly one new version of its config.
func (s Simulation) CheckCrashesInADeploy(t *testing.T, crashes int) {
	text := "app three-managers external-database workers pause stop-first\nshoal deploy\n"
	for n := 1; n <= crashes; n++ {
		text += fmt.Sprintf(`remember
			edit code works
			crash leader at %d
			? shoal deploy
			expect either
			shoal deploy
			expect release
			shoal config versions shop_page
			expect output ' %d '
			! expect output ' %d '
			`, n, n+1, n+2)
	}
	s.CheckHistory(t, text)
}

// CheckPreviews lets previews come and go in each way, also while the leader dies. Nothing of them may stay, and
// production must not notice.
func (s Simulation) CheckPreviews(t *testing.T, count int) {
	const (
		rules       = "shoal stack previews shop --domain=preview.test --login=$FILES/login --scrub=db=$FILES/"
		lasting     = rules + "scrub --ttl=1h\n"
		expiring    = rules + "scrub --ttl=40s\n"
		failing     = rules + "failing-scrub --ttl=40s\n"
		withData    = "shoal deploy --preview=pr --with-data"
		removal     = "shoal stack rm shop--pr"
		leaderFails = " &\npause %dms\ncrash leader 2s"
	)
	ways := []string{
		lasting + "shoal deploy --preview=pr\n" + removal,
		lasting + withData + "\n" + removal + " &\npause 200ms\ncrash leader 2s\n? " + removal,
		lasting + "shoal deploy --rehearse",
		expiring + withData + leaderFails,
		expiring + "shoal deploy --rehearse" + leaderFails,
		failing + "! " + withData,
		failing + "! shoal deploy --rehearse",
	}

	text := "app three-managers hook\nshoal deploy\nremember\n"
	for i := range count {
		way := strings.Replace(ways[i%len(ways)], "%d", fmt.Sprint(300*i), 1)
		text += way + "\nawait no-preview\nexpect remembered\n"
	}
	s.CheckHistory(t, text)
}
