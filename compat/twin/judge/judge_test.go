package judge

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/compat/twin/history"
)

// replay returns the state after steps with semicolons between them.
func replay(t *testing.T, text string) *history.State {
	t.Helper()
	var h history.History
	for step := range strings.SplitSeq(text, ";") {
		h = append(h, strings.Fields(step))
	}

	state, err := h.Replay()
	if err != nil {
		t.Fatal(err)
	}
	return state
}

// parseFacts returns the facts of "FACT = VALUE; FACT = VALUE".
func parseFacts(text string) Facts {
	facts := Facts{}
	for entry := range strings.SplitSeq(text, "; ") {
		if fact, value, ok := strings.Cut(entry, " = "); ok {
			facts[Fact(fact)] = value
		}
	}
	return facts
}

func joinSignatures(faults []Difference) string {
	var signatures []string
	for _, d := range faults {
		signatures = append(signatures, d.Signature)
	}
	return strings.Join(signatures, "; ")
}

func TestCompare(t *testing.T) {
	const (
		folder = "service web; mount web ./data:/app/a; up; "
		volume = "service web; mount web data:/app/a; up; "
		stack  = "swarm; nodes 3; service web node=2; mount web data:/app/a; up; write web f; "
		bad    = volume + "service db; set db broken=crash; up"
		file   = "web file /app/a/f = "
	)

	for _, c := range [][4]string{ // steps, Docker's facts, Shoal's facts, signatures
		{folder + "up", file + "web@4", file + "web@4", ""},
		{folder + "up", file + "web@4 web@4", file + "web@4", "lost in a ./ folder after up"},
		{folder + "down; rename a; up", file + "web@4", "", "lost in a ./ folder after rename and up"},
		{folder + "mount web .:/app/b; up", file + "web@4", "", "lost in a shared ./ path"},
		{volume + "crash web", "web file /own/f = web@4", "", "lost in the container after crash"},
		{volume + "delete web f", "", file + "web@1", "extra in a named volume after delete"},

		// An edit may wait for the next deploy, but for no longer, and not through a restart.
		{folder + "edit data/f", file + "user@4", "", ""},
		{folder + "edit data/f", file + "user@4 web@3", "", "lost in a ./ folder after edit"},
		{folder + "edit data/f; up", file + "user@4", "", "stale in a ./ folder after edit and up"},
		{folder + "edit data/f; restart", file + "user@4", "", "stale in a ./ folder after restart"},
		{folder + "edit data/f; up", "", "web starts = 1", ""},
		{folder + "edit other/f; up", "", "web starts = 1", "restarted: a service after up"},
		{folder + "remove data/f", "", file + "user@1", ""},
		{folder + "remove data/f; up", "", file + "user@1", "extra in a ./ folder after edit and up"},

		// One difference hides those that only follow from it.
		{volume + "up", "web running = 1; " + file + "web@4", "", "stopped: a service after up"},
		{volume + "up", "web running = 1", "exit = refused", "refused at up"},
		{volume + "up", "exit = failed", "", "succeeded at up"},

		{"service j job; up; up", "j runs = 1", "", ""},
		{"service j job; up; set j release=2; up", "j runs = 1", "", "skipped: a job after up"},
		{"service j job=fails; up", "j runs = 1", "j runs = 2; exit = failed", "repeated: a job after a bad release"},

		{"service j job=fails; up; stop; start", "", "exit = failed", ""},
		{"service j job=fails; service web; up; stop; start web", "", "exit = failed", "failed at start"},

		{"service web build; up; push; up", "web release = a+image3+b", "web release = a+image1+b", ""},
		{"service web build; up; push; up", "web release = a+image3+b", "web release = a+image3+c",
			"other release: a service after push and up"},
		{"service web; up; push; pull; up", "web release = a+image3", "web release = a+image1",
			"other release: a service after push and up"},

		{"service web health; up; sicken web", "", "web starts = 1", ""},
		{"service web health restart=no; up; sicken web", "", "web starts = 1", "restarted: a service after sicken"},
		{volume + "restart", "web starts = 1", "", "not restarted: a service after restart"},
		{volume + "restart", "", "web renames = 1", "renamed: a service after restart"},

		// A rollback may bring the old release back, but takes nothing down, and no acknowledged work back.
		{bad, "web release = b", "web release = a; exit = failed", ""},
		{bad, "web running = 1", "", "stopped: a service after a bad release"},
		{bad, "acknowledged = work; " + file + "work", "", ""},
		{bad, "acknowledged = work; " + file + "work", "acknowledged = work",
			"lost in a named volume after a bad release"},
		{bad + "; unset db broken; up", "", "exit = failed", "failed at the fix of a bad release"},

		{bad + "; stop web", "", "web running = 1; exit = failed", "failed at stop; started: a service after stop"},
		{bad, "web running = 1; " + file + "web@3", "web running = 2", "lost in a named volume after a bad release"},
		{volume + "up", "", "exit = refused; web port = 1", "refused at up; opened: a service after up"},

		// No rule applies without the occasion that its row names.
		{"service j job; up; push; pull; up", "j runs = 1", "", "skipped: a job after up"},
		{"service j job; up; up j", "j runs = 1", "", "skipped: a job after up"},
		{"service j job; up; restart", "j runs = 1", "", "skipped: a job after restart"},
		{"service j job; service web needs=j; run web", "j runs = 1", "", "skipped: a job after run"},
		{volume + "write web f; down; up", "", "web file /own/f = web@4", "extra in the container after down and up"},
		{folder + "remove data/f; commit; clone; up", "", file + "user@1", "extra in a ./ folder after clone and up"},
		{stack + "delete web f", "", file + "web@6", "extra in a named volume after delete in Swarm"},
		{stack + "lose 3", "web running = 1", "", "stopped: a service after lose in Swarm"},

		{stack + "set web node=3; up", "", file + "web@6", ""},
		{stack + "wipe-volume 2 data; up", "", file + "web@6",
			"extra in a named volume after wipe-volume and up in Swarm"},
		{stack + "lose 2; set web node=3; up", "web running = 1", "", ""},
		{stack + "lose 2; fill-volume 3 data; set web node=3; up", "web running = 1", "",
			"stopped: a service after fill-volume and up in Swarm"},
	} {
		var j Judge
		verdict := j.Compare(replay(t, c[0]), parseFacts(c[1]), parseFacts(c[2]))
		if got := joinSignatures(verdict.Faults); got != c[3] {
			t.Errorf("%s\nDocker: %s\nShoal: %s\ngot %q, want %q", c[0], c[1], c[2], got, c[3])
		}
	}
}

func TestASpoiledFileIsReportedOnce(t *testing.T) {
	var j Judge
	docker := parseFacts("web file /own/f = web@3")
	for _, steps := range []string{"service web; up; crash web", "service web; up; crash web; restart"} {
		verdict := j.Compare(replay(t, steps), docker, Facts{})
		if verdict.Diverged {
			t.Errorf("%s: the history ends at a lost file", steps)
		}
		j.Record(verdict)
	}

	if got, want := joinSignatures(j.Faults), "lost in the container after crash"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOnlyAWriteThatARestoreHasReplacedMayStayAway(t *testing.T) {
	const (
		written  = "swarm; nodes 3; service web node=2; mount web data:/app/a; up; write web f; "
		andBack  = "set web node=3; up; set web node=2; up"
		restored = written + "fill-volume 3 data; " + andBack
		without  = "web running = 1"
		with     = without + "; web file /app/a/f = web@6"
	)

	for _, c := range [][3]string{ // steps, Docker's facts before the last step, signatures
		{restored, without, ""},
		{restored, with, "lost in a named volume after up in Swarm"},
		{written + andBack, without, "lost in a named volume after up in Swarm"},
	} {
		var j Judge
		j.Record(Verdict{docker: parseFacts(c[1])})
		verdict := j.Compare(replay(t, c[0]), parseFacts(with), parseFacts(without))
		if got := joinSignatures(verdict.Faults); got != c[2] {
			t.Errorf("%s\nDocker before: %s\ngot %q, want %q", c[0], c[1], got, c[2])
		}
	}
}

func TestARollbackMayOnlyLeaveAPortOpen(t *testing.T) {
	state := replay(t, "service web port; up; service db broken=crash; up")
	for before, want := range map[string]string{"web port = 1": "", "": "opened: a service after a bad release"} {
		j := Judge{before: parseFacts(before)}
		if got := joinSignatures(j.Compare(state, Facts{}, parseFacts("web port = 1")).Faults); got != want {
			t.Errorf("after %q: got %q, want %q", before, got, want)
		}
	}
}

// TestNothingExcusesALossAnOpeningOrARepetition tries an entry that would allow everything.
func TestNothingExcusesALossAnOpeningOrARepetition(t *testing.T) {
	listed := Allowed
	t.Cleanup(func() { Allowed = listed })
	Allowed = []*Allowance{{InCompose: true, allows: func(*history.State, Difference) bool { return true }}}

	var j Judge
	verdict := j.Compare(replay(t, "service web; service j job; up; up"),
		parseFacts("web file /own/f = web@3; web release = a"),
		parseFacts("web port = 1; j runs = 1; web release = b"))

	want := "repeated: a job after up; lost in the container after up; opened: a service after up"
	if got := joinSignatures(verdict.Faults); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestTheListIsClosed fails for an entry whose reason the design note does not give. Entries may go at any time.
func TestTheListIsClosed(t *testing.T) {
	const note = "../../../docs/internals/design/generated-tests.md"
	reasons, err := os.ReadFile(note)
	if err != nil {
		t.Fatal(err)
	}

	for _, a := range Allowed {
		if !strings.Contains(string(reasons), "\n| "+a.Topic+" |") {
			t.Errorf("%s has no row for %q, with the reason why Shoal may differ", note, a.Topic)
		}
	}
}

const sampleCase = `# A comment.
service web
up
    web file /own/a b = web@1 web@2
    web running = 1
    web starts = 1
prune
crash web
    web running =
    => a signature
    The sides have diverged, so the comparison ends here.
up
`

func TestCaseText(t *testing.T) {
	c, err := ParseCase(strings.ReplaceAll(sampleCase, "\n", "\r\n"))
	if err != nil {
		t.Fatal(err)
	}

	if got := c.String(); got != sampleCase {
		t.Errorf("got\n%swant\n%s", got, sampleCase)
	}
	if got := c.Docker[2]; got["web running"] != "1" || got["web starts"] != "" {
		t.Errorf("got the facts %q after prune, want the replica to last and its start not to", got)
	}
	if len(c.Faults) != 1 || c.Faults[0].Step != 4 {
		t.Errorf("got the faults %v, want one at step 4", c.Faults)
	}
}

func FuzzParseCase(f *testing.F) {
	f.Add(sampleCase)
	f.Add(history.Draw(1).String() + "    exit = failed\n    => a signature\n")
	f.Add(history.Draw(4).String())
	f.Fuzz(func(t *testing.T, text string) {
		c, err := ParseCase(text)
		if err != nil {
			return
		}

		again, err := ParseCase(c.String())
		if err != nil || !slices.EqualFunc(c.Docker, again.Docker, maps.Equal) || again.String() != c.String() {
			t.Errorf("the case\n%sis read back as\n%s(%v)", c, again, err)
		}
	})
}
