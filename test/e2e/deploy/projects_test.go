package deploy_test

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

	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

const (
	// returnTime is how long a site gets, after a failed deploy has ended, to come back by itself.
	returnTime = 15 * time.Second
	// startTime is how long a site gets to work after a command that should leave it working.
	startTime = 2 * time.Minute

	// outageNotice is how a deploy announces that visitors get no answer.
	outageNotice = `has been down for`
	// noRollbackNotice is how a plan announces that a failed release may stay.
	noRollbackNotice = `Not guaranteed .* automatic rollback: A failed release stays`
	// noUndoNotice is how a plan announces that the undo leaves a host folder as it is.
	noUndoNotice = `Not guaranteed .* undo of data: Shoal takes no checkpoint of the host's`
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
	loadAverage            string // of the machine, in the event's last minute
}

// TestOrdinaryProjects takes the [projectCases] through good and bad releases under steady reads and writes, on Shoal
// and under Compose, and prints a table. Only Shoal has to pass. The subtests are named ENGINE/CASE/EVENT, and each
// event can run alone. At the usual size, only [eventsInCI] run.
//
// Four visitors a second read and write, and a 5xx response counts as a failed request. No confirmed write may be lost.
//
//   - After a changed page or variable, a restart or a drain, no request has failed and the new release answers.
//   - A release that crashes or has a wrong port fails with its cause, and the old site returns by itself. Requests may
//     fail only after a late crash, an error with a process that stays, a crash of the worker, or in the Java project,
//     for which Shoal must announce it.
//   - A slow start or a long migration goes live. Requests fail only after 30 s, and the deploy says so.
//   - After a release that deletes all notes, `stack rollback --with-data` brings them back, unless the first plan has
//     warned that they are in a host folder.
func TestOrdinaryProjects(t *testing.T) {
	e2e.RequireLab(t, nil)
	isFull := testsize.IsFull()
	engines, cases := []string{engineShoal}, []projectCase{{phpProject, nil, 1}}
	if isFull {
		engines, cases = []string{engineShoal, engineCompose}, projectCases
	}

	var rows []projectRow
	addRow := func(r projectRow) { rows = append(rows, r) }
	for _, engine := range engines {
		t.Run(engine, func(t *testing.T) {
			for _, c := range cases {
				events := listProjectEvents(engine, c)
				if !isFull {
					events = slices.DeleteFunc(events, isLeftOutOfCI)
				}

				t.Run(c.title(), func(t *testing.T) {
					tryProjectEvents(startProjectSite(t, engine, c), events, addRow)
				})
			}
		})
	}

	t.Log("\n" + formatProjectRows(rows))
}

func listProjectEvents(engine string, c projectCase) []projectEvent {
	events := []projectEvent{{"page", (*projectSite).tryNewPage}, {"slow-request", (*projectSite).trySlowRequest}}
	if c.isPlain() {
		events = append(events, projectEvent{"variable", (*projectSite).tryNewVariable})
		events = append(events, projectEvent{"restart", (*projectSite).tryRestart})
	}

	for _, release := range c.badReleases {
		// Under Compose, a bad release stays down in any layout.
		if c.isPlain() || (engine == engineShoal && release.mustFailNoRequest()) {
			try := func(s *projectSite) projectRow { return s.tryBadRelease(release) }
			events = append(events, projectEvent{release.name, try})
		}
	}

	// Compose has no undo, no second host, and no timeout that could cut a release short.
	if engine == engineCompose {
		return events
	}

	events = append(events, projectEvent{"undo", (*projectSite).tryUndo})
	if !c.isPlain() {
		return events
	}

	for _, release := range c.slowReleases {
		try := func(s *projectSite) projectRow { return s.trySlowRelease(release) }
		events = append(events, projectEvent{release.name, try})
	}

	// The drain comes last, so that the other events meet a single server.
	return append(events, projectEvent{"drain", (*projectSite).tryDrain})
}

func isLeftOutOfCI(e projectEvent) bool { return !slices.Contains(eventsInCI, e.name) }

func tryProjectEvents(site *projectSite, events []projectEvent, addRow func(projectRow)) {
	for _, event := range events {
		isBroken := false
		site.T.Run(event.name, func(t *testing.T) {
			isBroken = true // until the event has left a working site
			s := site.forSubtest(t)
			row := event.try(s)

			s.confirmed = append(s.confirmed, row.load.confirmed...)
			lost := s.takeLostNotes()
			s.requireOfShoal(len(lost) == 0, "confirmed writes are lost: %s", lost)

			row.project, row.event, row.engine = s.project.title(), event.name, s.engine
			row.lost, row.loadAverage = len(lost), s.readLoadAverage()
			addRow(row)
			t.Log("\n" + formatProjectRows([]projectRow{row}))
			isBroken = false
		})
		if isBroken {
			return
		}
	}
}

func (s *projectSite) readLoadAverage() string {
	text, err := os.ReadFile("/proc/loadavg")
	s.Check(err)
	return strings.Fields(string(text))[0]
}

// requireOfShoal fails the test unless the condition holds or the engine is Compose, which is only measured.
func (s *projectSite) requireOfShoal(holds bool, format string, args ...any) {
	s.T.Helper()
	if !holds && s.engine == engineShoal {
		s.T.Errorf(format, args...)
	}
}

func (s *projectSite) tryNewPage() projectRow {
	s.raiseNumber(s.project.pageFile, "edition", &s.edition)
	return s.tryGoodEvent(goodEvent{command: s.deploy, promisesSite: true})
}

// trySlowRequest is an event of its own, because the wait for the slow request lengthens the outage.
func (s *projectSite) trySlowRequest() projectRow {
	s.raiseNumber(s.project.pageFile, "edition", &s.edition)
	return s.tryGoodEvent(goodEvent{command: s.deploy, promisesSite: true, hasSlowRequests: true})
}

func (s *projectSite) tryNewVariable() projectRow {
	s.raiseNumber(".env", "greeting", &s.greeting)
	return s.tryGoodEvent(goodEvent{command: s.deploy, promisesSite: true})
}

func (s *projectSite) tryRestart() projectRow {
	args := []string{"restart", s.project.database}
	if s.engine == engineShoal {
		args = slices.Insert(args, 0, "compose")
	}
	return s.tryGoodEvent(goodEvent{command: func() commandResult { return s.run(projectCommandTimeout, args...) }})
}

// trySlowRelease deploys a release that must go live however long it takes, and then a quick one again.
func (s *projectSite) trySlowRelease(release slowRelease) projectRow {
	undo := applyEdits(s.T, s.dir, release.edits...)
	s.raiseNumber(s.project.pageFile, "edition", &s.edition)
	row := s.tryGoodEvent(goodEvent{command: s.deploy, promisesSite: true, outlastsQueue: release.outlastsQueue})

	undo()
	s.repair()
	return row
}

func (s *projectSite) tryDrain() projectRow {
	token := s.CLI(1, "swarm", "join-token", "-q", "worker")
	s.CLI(2, "swarm", "join", "--token", token, s.Host(1).Addr)
	s.WaitNodeStatus(1, 2, "Ready", 20*time.Second)
	return s.tryGoodEvent(goodEvent{command: s.drain})
}

// tryUndo deploys a release that destroys the notes, and takes it back with one command.
func (s *projectSite) tryUndo() (row projectRow) {
	if s.project.storesNotes {
		note := s.newNote()
		s.Check(s.visitor.storeNote(s.T.Context(), note))
		s.confirmed = append(s.confirmed, note)
	}

	newPage := fileEdit{s.project.pageFile, fmt.Sprint("edition-", s.edition), "edition-bad"}
	defer applyEdits(s.T, s.dir, append(slices.Clone(s.project.destruction), newPage)...)()
	if result := s.deploy(); result.err != nil {
		s.T.Fatalf("the destructive release: %v\n%s", result.err, result.output)
	}

	confirmed := slices.Clone(s.confirmed)
	if lost := s.takeLostNotes(); len(lost) < len(confirmed) {
		s.T.Errorf("the release has destroyed %d of %d notes, want all", len(lost), len(confirmed))
	}

	if s.project.has(inHostFolder) && s.project.hasNotesOnHost {
		s.requirePrinted(s.firstPlan, noUndoNotice)
	} else {
		s.confirmed = confirmed
	}

	row.command = s.run(projectCommandTimeout, "stack", "rollback", "--with-data", "--yes", s.project.name)
	s.T.Logf("The undo has printed:\n%s", row.command.output)

	pageErr := s.checkPage(s.T.Context())
	row.isExitCodeTrue, row.cameBack = row.command.err == nil && pageErr == nil, formatYesNo(pageErr == nil)
	if !row.isExitCodeTrue {
		s.T.Fatalf("the undo has ended with %v, and the old page with %v; want no errors", row.command.err, pageErr)
	}
	return row
}

// goodEvent is a command that no visitor should notice, except by waiting.
type goodEvent struct {
	command func() commandResult
	// promisesSite means that the site answers as soon as the command has succeeded; otherwise only that it will.
	promisesSite    bool
	hasSlowRequests bool
	outlastsQueue   bool // requests may fail, if the command announces the outage
}

func (s *projectSite) tryGoodEvent(e goodEvent) (row projectRow) {
	stopLoad := s.startLoad(e.hasSlowRequests)
	row.command = e.command()
	pageErr := s.checkPage(s.T.Context())
	siteErr := s.awaitSite(startTime)
	row.load = stopLoad()

	if siteErr != nil {
		s.T.Fatalf("%v\n%s", siteErr, row.command.output)
	}

	if !e.promisesSite {
		pageErr = nil
	}
	row.isExitCodeTrue = row.command.err == nil && pageErr == nil

	s.requireOfShoal(row.command.err == nil, "the command has failed: %v\n%s", row.command.err, row.command.output)
	s.requireOfShoal(pageErr == nil, "the new release did not answer when the deploy ended: %v", pageErr)

	if e.outlastsQueue {
		s.requirePrinted(row.command.output, outageNotice)
	} else {
		requestsErr := row.load.checkRequests()
		s.requireOfShoal(requestsErr == nil, "%v\n%s", requestsErr, row.command.output)
	}
	return row
}

// requirePrinted fails the test unless the output matches the pattern, wherever its lines are wrapped.
func (s *projectSite) requirePrinted(output, pattern string) {
	s.T.Helper()
	unwrapped := strings.Join(strings.Fields(output), " ")
	s.requireOfShoal(regexp.MustCompile(pattern).MatchString(unwrapped), "the output lacks `%s`:\n%s", pattern, output)
}

// tryBadRelease deploys a bad release, and then brings the last good one back if the engine has not.
func (s *projectSite) tryBadRelease(release badRelease) (row projectRow) {
	undo := applyEdits(s.T, s.dir, release.edits...)
	stopLoad := s.startLoad(false)
	row.command = s.deploy()
	siteErr := s.awaitSite(s.chooseReturnTime(release))
	row.load = stopLoad()

	row.isExitCodeTrue = row.command.err != nil && !row.command.timedOut
	row.cameBack = formatYesNo(siteErr == nil)
	if s.engine == engineShoal {
		s.judgeFailedDeploy(release, row, siteErr)
	} else {
		s.checkReleaseIsBad(release, siteErr)
	}

	undo()

	// While a service stays at the bad release, a later undo would go back to before that.
	if siteErr != nil || strings.Contains(row.command.output, "could not be rolled back completely") {
		s.repair()
	}
	return row
}

func (s *projectSite) judgeFailedDeploy(release badRelease, row projectRow, siteErr error) {
	s.T.Logf("The deploy has printed:\n%s", row.command.output)
	if !row.isExitCodeTrue {
		s.T.Errorf("the deploy has ended with %v after %.0f s, want a failure within %s",
			row.command.err, row.command.took.Seconds(), projectCommandTimeout)
	}

	s.requirePrinted(row.command.output, release.cause)
	requestsErr := row.load.checkRequests()

	switch {
	case siteErr != nil && s.mayStayDown(release):
		s.requirePrinted(s.firstPlan, noRollbackNotice)
	case siteErr != nil:
		s.T.Errorf("the old site has not come back by itself: %v", siteErr)
	case requestsErr == nil, !release.mustFailNoRequest():
	case release.outlastsQueue:
		s.requirePrinted(row.command.output, `was down for`)
	default:
		s.T.Error(requestsErr)
	}
}

// mayStayDown reports whether the engine may keep the bad release. On Shoal, a shared volume does not go back.
func (s *projectSite) mayStayDown(release badRelease) bool {
	return s.engine == engineCompose || (release.changesSharedFiles && s.project.has(sharedVolume))
}

// chooseReturnTime allows for a busy machine, unless a site that stays down would use that time up.
func (s *projectSite) chooseReturnTime(release badRelease) time.Duration {
	if s.mayStayDown(release) {
		return returnTime
	}
	return e2e.AllowForLoad(returnTime)
}

// checkReleaseIsBad checks the test itself: under Compose, which takes nothing back, the release fails as meant.
func (s *projectSite) checkReleaseIsBad(release badRelease, siteErr error) {
	if siteErr == nil {
		s.T.Error("the site works with the bad release")
	}

	logs := s.run(projectCommandTimeout, "logs", "--tail", "200").output
	if release.name != wrongPort && !regexp.MustCompile(release.cause).MatchString(logs) {
		s.T.Errorf("the logs lack the cause `%s`:\n%s", release.cause, logs)
	}
}

// repair does what a user does about a site that a bad release has left down. The files are the good ones again.
func (s *projectSite) repair() {
	result := s.run(projectCommandTimeout, s.deployCommand()...)
	s.requireOfShoal(result.err == nil, "the repair has failed: %v\n%s", result.err, result.output)
	pageErr := s.checkPage(s.T.Context())
	s.requireOfShoal(pageErr == nil, "the site did not answer when the repair ended: %v", pageErr)

	if err := s.awaitSite(startTime); err != nil {
		s.T.Fatalf("after the repair: %v\n%s", err, result.output)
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
	fmt.Fprintln(w, "CASE\tEVENT\tENGINE\tFAILED, NEW\tKEEP-ALIVE\tSLOW\t5XX\tLONGEST WAIT\tOUTAGE\t"+
		"LOST WRITES\tCOMMAND\tTRUE EXIT CODE\tCAME BACK\tLOAD")
	for _, r := range sorted {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%d\t%s\t%s\t%d\t%s\t%s\t%s\t%s\n",
			r.project, r.event, r.engine, r.load.fresh, r.load.keptAlive, r.load.slow, r.load.badAnswers,
			formatTenths(r.load.longestWait), formatTenths(r.load.outage.longest), r.lost,
			formatTenths(r.command.took), formatYesNo(r.isExitCodeTrue), cmp.Or(r.cameBack, "-"), r.loadAverage)
	}

	_ = w.Flush() // a strings.Builder does not fail
	return text.String()
}

func formatTenths(d time.Duration) string { return fmt.Sprintf("%.1f s", d.Seconds()) }
