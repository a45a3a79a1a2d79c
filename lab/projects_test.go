package lab_test

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"
)

const (
	// returnTime is how long a site gets, after a failed deploy has ended, to come back by itself.
	returnTime = 15 * time.Second
	// startTime is how long a site gets to work after a command that should leave it working.
	startTime = 2 * time.Minute
)

// projectEvent is something that a user does to a running project.
type projectEvent struct {
	name string
	try  func(*projectSite) projectRow
}

// projectRow is a row of the table.
type projectRow struct {
	project, event, engine string
	load                   loadResult
	command                commandResult
	lost                   int
	isExitCodeTrue         bool
	cameBack               string // "yes" or "no" after a bad release
}

// TestOrdinaryProjects takes the projects of testdata/projects through good and bad releases under steady reads and
// writes, on Shoal and under Compose, and prints a table. Only Shoal has to pass. The subtests are named
// ENGINE/PROJECT/EVENT, and each event can run alone. Without SHOAL_PROJECTS, only [eventsInCI] run.
func TestOrdinaryProjects(t *testing.T) {
	requireLab(t, nil)
	isFull := os.Getenv("SHOAL_PROJECTS") != ""
	engines, projects := []string{engineShoal}, []ordinaryProject{phpProject}
	if isFull {
		engines, projects = []string{engineShoal, engineCompose}, ordinaryProjects
	}

	var rows []projectRow
	addRow := func(r projectRow) { rows = append(rows, r) }
	for _, engine := range engines {
		t.Run(engine, func(t *testing.T) {
			for _, p := range projects {
				events := listProjectEvents(engine, p)
				if !isFull {
					events = slices.DeleteFunc(events, isLeftOutOfCI)
				}

				t.Run(p.name, func(t *testing.T) { tryProjectEvents(startProjectSite(t, engine, p), events, addRow) })
			}
		})
	}

	t.Log("\n" + formatProjectRows(rows))
}

func listProjectEvents(engine string, p ordinaryProject) []projectEvent {
	events := []projectEvent{
		{"page", (*projectSite).tryNewPage},
		{"variable", (*projectSite).tryNewVariable},
		{"restart", (*projectSite).tryRestart},
	}
	for _, release := range p.badReleases {
		events = append(events, projectEvent{release.name, func(s *projectSite) projectRow {
			return s.tryBadRelease(release)
		}})
	}

	// Compose has no undo and no second host. The drain comes last, so that the other events meet a single server.
	if engine == engineShoal {
		events = append(events, projectEvent{"undo", (*projectSite).tryUndo})
		events = append(events, projectEvent{"drain", (*projectSite).tryDrain})
	}
	return events
}

func isLeftOutOfCI(e projectEvent) bool { return !slices.Contains(eventsInCI, e.name) }

func tryProjectEvents(site *projectSite, events []projectEvent, addRow func(projectRow)) {
	for _, event := range events {
		isBroken := false
		site.t.Run(event.name, func(t *testing.T) {
			isBroken = true // until the event has left a working site
			s := site.forSubtest(t)
			row := event.try(s)

			s.confirmed = append(s.confirmed, row.load.confirmed...)
			lost := s.takeLostNotes()
			s.requireOfShoal(len(lost) == 0, "confirmed writes are lost: %s", lost)

			row.project, row.event, row.engine = s.project.name, event.name, s.engine
			row.lost = len(lost)
			addRow(row)
			t.Log("\n" + formatProjectRows([]projectRow{row}))
			isBroken = false
		})
		if isBroken {
			return
		}
	}
}

// requireOfShoal fails the test unless the condition holds or the engine is Compose, which is only measured.
func (s *projectSite) requireOfShoal(holds bool, format string, args ...any) {
	s.t.Helper()
	if !holds && s.engine == engineShoal {
		s.t.Errorf(format, args...)
	}
}

func (s *projectSite) tryNewPage() projectRow {
	s.raiseNumber(s.project.pageFile, "edition", &s.edition)
	return s.tryGoodEvent(s.deploy, true)
}

func (s *projectSite) tryNewVariable() projectRow {
	s.raiseNumber(".env", "greeting", &s.greeting)
	return s.tryGoodEvent(s.deploy, true)
}

func (s *projectSite) tryRestart() projectRow {
	args := []string{"restart", s.project.database}
	if s.engine == engineShoal {
		args = slices.Insert(args, 0, "compose")
	}
	return s.tryGoodEvent(func() commandResult { return s.run(projectCommandTimeout, args...) }, false)
}

func (s *projectSite) tryDrain() projectRow {
	token := s.shoal(1, "swarm", "join-token", "-q", "worker")
	s.shoal(2, "swarm", "join", "--token", token, s.Host(1).Addr)
	s.waitNodeStatus(1, 2, "Ready", 20*time.Second)
	return s.tryGoodEvent(s.drain, false)
}

// tryUndo deploys a release that destroys the notes, and takes it back with one command.
func (s *projectSite) tryUndo() (row projectRow) {
	if s.project.storesNotes {
		note := s.newNote()
		s.check(s.visitor.storeNote(s.t.Context(), note))
		s.confirmed = append(s.confirmed, note)
	}

	newPage := fileEdit{s.project.pageFile, fmt.Sprint("edition-", s.edition), "edition-bad"}
	for _, e := range append(slices.Clone(s.project.destruction), newPage) {
		defer s.edit(e)()
	}
	if result := s.deploy(); result.err != nil {
		s.t.Fatalf("the destructive release: %v\n%s", result.err, result.output)
	}

	confirmed := slices.Clone(s.confirmed)
	if lost := s.takeLostNotes(); len(lost) < len(confirmed) {
		s.t.Errorf("the release has destroyed %d of %d notes, want all", len(lost), len(confirmed))
	}
	s.confirmed = confirmed

	row.command = s.run(projectCommandTimeout, "stack", "rollback", "--with-data", "--yes", s.project.name)
	s.t.Logf("The undo has printed:\n%s", row.command.output)

	pageErr := s.checkPage(s.t.Context())
	row.isExitCodeTrue, row.cameBack = row.command.err == nil && pageErr == nil, formatYesNo(pageErr == nil)
	if !row.isExitCodeTrue {
		s.t.Fatalf("the undo has ended with %v, and the old page with %v; want no errors", row.command.err, pageErr)
	}
	return row
}

// tryGoodEvent runs a command that no visitor should notice, except by waiting. With promisesSite, its exit code 0
// means that the site answers now; otherwise only that it will.
func (s *projectSite) tryGoodEvent(command func() commandResult, promisesSite bool) (row projectRow) {
	stopLoad := s.startLoad()
	row.command = command()
	pageErr := s.checkPage(s.t.Context())
	siteErr := s.awaitSite(startTime)
	row.load = stopLoad()

	if siteErr != nil {
		s.t.Fatalf("%v\n%s", siteErr, row.command.output)
	}

	if !promisesSite {
		pageErr = nil
	}
	row.isExitCodeTrue = row.command.err == nil && pageErr == nil

	s.requireOfShoal(row.command.err == nil, "the command has failed: %v\n%s", row.command.err, row.command.output)
	s.requireOfShoal(pageErr == nil, "the new release did not answer when the deploy ended: %v", pageErr)
	s.requireOfShoal(row.load.connFailed == 0, "%d of %d connections failed, the first %v",
		row.load.connFailed, row.load.sent, row.load.firstConnErr)
	return row
}

// tryBadRelease deploys a bad release, and then brings the last good one back if the engine has not.
func (s *projectSite) tryBadRelease(release badRelease) (row projectRow) {
	var undos []func()
	for _, e := range release.edits {
		undos = append(undos, s.edit(e))
	}

	stopLoad := s.startLoad()
	row.command = s.deploy()
	siteErr := s.awaitSite(returnTime)
	row.load = stopLoad()

	row.isExitCodeTrue = row.command.err != nil && !row.command.timedOut
	row.cameBack = formatYesNo(siteErr == nil)
	if s.engine == engineShoal {
		s.judgeFailedDeploy(release, row, siteErr)
	} else {
		s.checkReleaseIsBad(release, siteErr)
	}

	for _, undo := range undos {
		undo()
	}

	// While a service stays at the bad release, a later undo would go back to before that.
	if siteErr != nil || strings.Contains(row.command.output, "could not be rolled back completely") {
		s.repair()
	}
	return row
}

func (s *projectSite) judgeFailedDeploy(release badRelease, row projectRow, siteErr error) {
	s.t.Logf("The deploy has printed:\n%s", row.command.output)
	if !row.isExitCodeTrue {
		s.t.Errorf("the deploy has ended with %v after %.0f s, want a failure within %s",
			row.command.err, row.command.took.Seconds(), projectCommandTimeout)
	}

	unwrapped := strings.Join(strings.Fields(row.command.output), " ")
	if !regexp.MustCompile(release.cause).MatchString(unwrapped) {
		s.t.Errorf("the deploy's output lacks the cause `%s`", release.cause)
	}

	if siteErr != nil {
		s.t.Errorf("the old site has not come back by itself: %v", siteErr)
	}
}

// checkReleaseIsBad checks the test itself: under Compose, which takes nothing back, the release fails as meant.
func (s *projectSite) checkReleaseIsBad(release badRelease, siteErr error) {
	if siteErr == nil {
		s.t.Error("the site works with the bad release")
	}

	logs := s.run(projectCommandTimeout, "logs", "--tail", "200").output
	if release.name != wrongPort && !regexp.MustCompile(release.cause).MatchString(logs) {
		s.t.Errorf("the logs lack the cause `%s`:\n%s", release.cause, logs)
	}
}

// repair does what a user does about a site that a bad release has left down. The files are the good ones again.
func (s *projectSite) repair() {
	result := s.run(projectCommandTimeout, s.deployCommand()...)
	s.requireOfShoal(result.err == nil, "the repair has failed: %v\n%s", result.err, result.output)
	pageErr := s.checkPage(s.t.Context())
	s.requireOfShoal(pageErr == nil, "the site did not answer when the repair ended: %v", pageErr)

	if err := s.awaitSite(startTime); err != nil {
		s.t.Fatalf("after the repair: %v\n%s", err, result.output)
	}
}

func formatYesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// formatProjectRows returns the table, with the engines of each event next to each other.
func formatProjectRows(rows []projectRow) string {
	sorted := slices.Clone(rows)
	findFirst := func(r projectRow) int {
		return slices.IndexFunc(rows, func(o projectRow) bool { return o.project == r.project && o.event == r.event })
	}
	slices.SortStableFunc(sorted, func(a, b projectRow) int { return findFirst(a) - findFirst(b) })

	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "PROJECT\tEVENT\tENGINE\tREQUESTS\tNO CONNECTION\t5XX\tLONGEST WAIT\tGAP\tPROBED GAP\t"+
		"LOST WRITES\tCOMMAND\tTRUE EXIT CODE\tCAME BACK")
	for _, r := range sorted {
		fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%d\t%d\t%s\t%s\t%s\t%d\t%s\t%s\t%s\n",
			r.project, r.event, r.engine, r.load.sent, r.load.connFailed, r.load.badAnswers,
			formatTenths(r.load.longestWait), formatTenths(r.load.gap.longest), formatTenths(r.load.probeGap.longest),
			r.lost, formatTenths(r.command.took), formatYesNo(r.isExitCodeTrue), cmp.Or(r.cameBack, "-"))
	}

	_ = w.Flush() // a strings.Builder does not fail
	return text.String()
}

func formatTenths(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }
