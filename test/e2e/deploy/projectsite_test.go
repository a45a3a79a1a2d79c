package deploy_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

const (
	engineShoal   = "shoal"
	engineCompose = "compose"

	// projectCommandTimeout ends a command that has no verdict by then.
	projectCommandTimeout = 3 * time.Minute
)

// projectSite is a copy of an ordinary project in a lab of its own, which one engine runs. Visitors call host 1.
type projectSite struct {
	*e2e.TestLab
	*projectCopy
}

// projectCopy is what the events of one site share.
type projectCopy struct {
	project         projectCase
	engine, dir     string
	visitor, prober siteClient
	firstPlan       string // what the first deploy has printed

	edition, greeting int // the numbers on the page of the last good release
	notes             atomic.Int64
	confirmed         []string // the notes that must be there
}

func (s *projectSite) forSubtest(t *testing.T) *projectSite {
	return &projectSite{s.TestLab.ForSubtest(t), s.projectCopy}
}

// startProjectSite starts a lab, and deploys the project for the first time.
func startProjectSite(t *testing.T, engine string, c projectCase) *projectSite {
	var tl *e2e.TestLab
	if engine == engineShoal {
		hosts := c.nodes
		if c.isPlain() {
			hosts++ // it joins for the drain
		}

		tl = e2e.NewLab(t, hosts)
		tl.CreateSwarm(c.nodes, 1)
	} else {
		tl = newComposeLab(t)
	}
	tl.NeedSoftware()

	base := "http://" + tl.Host(1).Addr + ":8080"
	s := &projectSite{tl, &projectCopy{
		project: c,
		engine:  engine,
		dir:     c.writeFiles(t),
		visitor: newSiteClient(base, visitorTimeout),
		prober:  newSiteClient(base, probeDialTimeout),
	}}

	result := s.run(e2e.FirstDeployTimeout, s.deployCommand()...)
	if result.err != nil {
		t.Fatalf("the first deploy: %v\n%s", result.err, result.output)
	}

	s.firstPlan = result.output
	if engine == engineShoal {
		t.Logf("The first deploy has printed:\n%s", result.output)
		s.checkSpread()
	}

	if err := s.checkPage(t.Context()); err != nil && engine == engineShoal {
		t.Errorf("the first deploy has succeeded, but the site does not answer yet: %v", err)
	}

	s.WaitFor(time.Minute, "the site works", s.checkSite)
	return s
}

// checkSpread checks the test itself: on several nodes, requests must cross from one to another.
func (s *projectSite) checkSpread() {
	if s.project.nodes == 1 {
		return
	}

	nodes := strings.Fields(s.CLI(1, "stack", "ps", "--format", "{{.Node}}", s.project.name))
	if len(slices.Compact(nodes)) == 1 {
		s.T.Errorf("all tasks run on %s, want several nodes", nodes[0])
	}
}

// newComposeLab returns a lab of one host, which runs the newest dockerd instead of Shoal.
func newComposeLab(t *testing.T) *e2e.TestLab {
	t.Setenv(lab.DockerEnv, lab.DockerTesting)
	tl := e2e.NewLab(t, 1)
	if _, err := tl.DockerVersion(t.Context()); err != nil {
		need.Missing(t, "%v", err)
	}
	if _, err := os.Stat(filepath.Join(tl.Root, "bin", "clients", "compose")); err != nil {
		need.Missing(t, "%v (make clients builds it)", err)
	}

	tl.Check(tl.StopDaemon(t.Context(), 1))
	tl.Check(tl.StartDocker(t.Context(), 1))
	return tl
}

// commandResult is how a user's command has ended.
type commandResult struct {
	output   string // both streams
	err      error
	timedOut bool
	took     time.Duration
}

// run runs the engine's client in the project's folder.
func (s *projectSite) run(timeout time.Duration, args ...string) commandResult {
	ctx, cancel := context.WithTimeout(s.T.Context(), timeout)
	defer cancel()

	program, socket := "shoal", s.Host(1).Socket
	if s.engine == engineCompose {
		program, socket = "clients/compose", s.Host(1).DockerSocket()
	}

	cmd := exec.CommandContext(ctx, filepath.Join(s.Root, "bin", program), args...)
	cmd.Dir, cmd.WaitDelay = s.dir, time.Second
	cmd.Env = []string{
		"PATH=" + os.Getenv("PATH"),
		"HOME=" + filepath.Dir(s.dir),
		"DOCKER_HOST=unix://" + socket,
		"DOCKER_BUILDKIT=0", // this client has no buildx
	}

	begin := time.Now()
	defer e2e.LogSlow(s.T, begin, s.engine+" "+strings.Join(args, " "))
	out, err := cmd.CombinedOutput()
	return commandResult{
		output:   string(out),
		err:      err,
		timedOut: ctx.Err() != nil,
		took:     time.Since(begin),
	}
}

func (s *projectSite) deployCommand() []string {
	if s.engine == engineCompose {
		// Without --wait, the exit code would say nothing about the release.
		return append(s.project.listFileFlags(), "up", "--detach", "--build", "--wait")
	}
	return append([]string{"deploy"}, s.project.listFileFlags()...)
}

func (s *projectSite) deploy() commandResult {
	return s.run(projectCommandTimeout, s.deployCommand()...)
}

// applyEdits changes files of the project in dir, and returns a function that undoes the changes.
func applyEdits(t *testing.T, dir string, edits ...fileEdit) (undo func()) {
	t.Helper()
	var undos []func() error
	for _, e := range edits {
		undoEdit, err := e.apply(dir)
		if err != nil {
			t.Fatal(err)
		}
		undos = append(undos, undoEdit)
	}

	return func() {
		for _, undoEdit := range slices.Backward(undos) {
			if err := undoEdit(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func (e fileEdit) apply(dir string) (undo func() error, err error) {
	file := filepath.Join(dir, e.file)
	before, err := os.ReadFile(file)
	undo = func() error { return os.WriteFile(file, before, 0o644) }
	if errors.Is(err, os.ErrNotExist) {
		undo = func() error { return os.Remove(file) }
	} else if err != nil {
		return nil, err
	}

	after := string(before) + e.to
	if e.from != "" {
		if count := strings.Count(string(before), e.from); count != 1 {
			return nil, fmt.Errorf("%s has %q %d times, want once", e.file, e.from, count)
		}
		after = strings.Replace(string(before), e.from, e.to, 1)
	}
	return undo, os.WriteFile(file, []byte(after), 0o644)
}

// raiseNumber changes "WORD-N" in a file to the next number.
func (s *projectSite) raiseNumber(file, word string, number *int) {
	applyEdits(s.T, s.dir, fileEdit{file, fmt.Sprint(word, "-", *number), fmt.Sprint(word, "-", *number+1)})
	*number++
}

func (s *projectSite) newNote() string { return fmt.Sprint("note-", s.notes.Add(1)) }

// checkPage returns an error unless the site accepts a connection at once, and serves the last good release.
func (s *projectSite) checkPage(ctx context.Context) error {
	page, err := s.prober.get(ctx, "/")
	if err != nil {
		return err
	}

	for _, want := range []string{fmt.Sprint("edition-", s.edition), fmt.Sprint("greeting-", s.greeting)} {
		if !strings.Contains(page, want) {
			return fmt.Errorf("got the page %q, want %s in it", page, want)
		}
	}
	return nil
}

// checkSite is like checkPage, and also waits until the worker has processed a new note.
func (s *projectSite) checkSite(ctx context.Context) error {
	if err := s.checkPage(ctx); err != nil || !s.project.hasWorker {
		return err
	}

	note := s.newNote()
	if err := s.prober.storeNote(ctx, note); err != nil {
		return err
	}

	return lab.WaitPatiently(ctx, "the worker processes "+note, func(ctx context.Context) error {
		list, err := s.prober.get(ctx, "/processed")
		if err == nil && !slices.Contains(strings.Fields(list), note) {
			return errors.New("it is not processed")
		}
		return err
	})
}

// awaitSite returns an error unless the site works within the time.
func (s *projectSite) awaitSite(timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(s.T.Context(), timeout)
	defer cancel()
	return lab.WaitPatiently(ctx, "the site works", s.checkSite)
}

// takeLostNotes returns the confirmed notes that the site lacks, and forgets them so that they count only once.
func (s *projectSite) takeLostNotes() (lost []string) {
	if !s.project.storesNotes {
		return nil
	}

	export, err := s.visitor.get(s.T.Context(), "/export")
	s.Check(err)

	stored := strings.Fields(export)
	s.confirmed = slices.DeleteFunc(s.confirmed, func(note string) bool {
		if slices.Contains(stored, note) {
			return false
		}

		lost = append(lost, note)
		return true
	})
	return lost
}

// drain drains host 1, which runs every task, and waits until they all run on host 2. Visitors stay with host 1.
func (s *projectSite) drain() commandResult {
	services := strings.Fields(s.CLI(1, "stack", "services", "--format", "{{.Name}}", s.project.name))
	result := s.run(projectCommandTimeout, "node", "update", "--availability", "drain", s.Host(1).Name)
	if result.err != nil {
		return result
	}

	for _, service := range services {
		s.WaitRunning(1, service, 1, projectCommandTimeout, 1)
	}
	return result
}
