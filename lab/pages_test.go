package lab_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/gitserver"
	"shoal.dev/shoal/lab/issuer"
	"shoal.dev/shoal/test/need"
)

var (
	assignment = regexp.MustCompile(`^(?:export )?([A-Z][A-Z0-9_]*)=(\$\(.*\)|"[^"]*"|\S*)$`)
	plainHosts = regexp.MustCompile(`<!-- hosts: ([0-9]+)(?:, ([0-9]+) in a swarm)? -->`)
	inExample  = regexp.MustCompile(`<!-- in a copy of (examples/[a-z]+) -->`)
	machines   = regexp.MustCompile(`<!-- machines: ([0-9]+)(, each a swarm)?(?:, ([0-9]+) with SSH)?`)

	pageComment = regexp.MustCompile(`(?s)<!--.*?-->`)
	// labOnly matches the commands of the fake cloud, and the address of the test certificate authority.
	labOnly = regexp.MustCompile(`\$ (boot|terminate) |` + regexp.QuoteMeta(lab.Authority))
)

const (
	commandTimeout = 2 * time.Minute
	retryTimeout   = 90 * time.Second
)

// TestPages follows the tutorial and each guide that has commands, from top to bottom, on a new lab of three hosts
// without a swarm. A subtest is named after its page: "tutorial", "services".
//
// The commands are those of the ```console blocks:
//   - The prompt selects the host: "$ " or "node1$ ", "node2$ " and so on, or "client$ " for the outside client. A
//     trailing backslash continues the line.
//   - The lines up to the next prompt are the expected output. White space is collapsed and empty lines are ignored.
//     "…" matches any text within a line or, on a line of its own, any number of lines. The exit code is ignored.
//   - "$ NAME=$(…)" and "$ export NAME=…" set a variable for later commands.
//   - Read-only commands (ls, ps, inspect, logs, curl and so on) are retried until they match. Others run once.
//
// All hosts share one working directory, which is the page's own. Pages run side by side, so a page writes no file
// outside it, such as in /tmp. A block with a title, as in ```yaml title="site/compose.yaml", is written to that path
// when its turn comes, with any folders, and replaces an earlier file.
//
// Comments, each on a line of its own, tell the test what a reader need not see:
//
//	<!-- any order -->
//
// The output of each command in the next ```console block may have its lines in any order. A "…" on a line of its own
// then allows further lines anywhere.
//
//	<!-- check: shoal service ls --format '{{.Replicas}}' => 2/2 -->
//
// The command is retried until it prints that. It may begin with a prompt, as in "node2$ ". `\n` separates lines of
// output, and nothing after "=>" means no output. A check also hides a step that only the lab needs, such as the choice
// of its certificate authority.
//
//	<!-- hosts: N, M in a swarm -->
//
// The lab has N hosts instead of three. With the second part, node1 is already the manager of a swarm of the first M.
//
//	<!-- in a copy of examples/NAME -->
//
// The working directory holds that example, and nothing else.
//
//	<!-- machines: N -->
//
// The page starts with N powered-off machines and a fake cloud with the commands "boot ZONES FILE" and "terminate
// NAME". With ", each a swarm" they are booted first. With ", M with SSH" the first M run sshd and no Shoal. See
// machine_test.go and ssh_test.go.
//
//	<!-- with a name server -->
//
// The page gets bind9 on the client, and "terminate". See sites_test.go.
//
//	<!-- with a forge -->
//
// The client serves the Git repositories in the working directory at https://198.18.0.250:9443, whose CA is in
// git-ca.pem. It is also the issuer $ISSUER, with issuer.pem, and $ID_TOKEN is that of a job on GitLab.
func TestPages(t *testing.T) {
	pages, err := lab.ReadPages("..")
	if err != nil {
		t.Fatal(err)
	}

	for _, page := range pages {
		t.Run(page.Name, func(t *testing.T) {
			steps, err := parsePage(page.Text)
			if err != nil {
				t.Fatal(err)
			}

			tl := newPageLab(t, page.Text)
			session := newPageSession(t, tl.Lab)
			if strings.Contains(page.Text, "<!-- with a forge -->") {
				session.startForge(tl)
			}
			if m := inExample.FindStringSubmatch(page.Text); m != nil {
				session.dir = t.TempDir()
				if err := os.CopyFS(session.dir, os.DirFS(filepath.Join("..", m[1]))); err != nil {
					t.Fatal(err)
				}
			}

			for _, step := range steps {
				began := time.Now()
				err := session.follow(t.Context(), step)
				logSlow(t, began, fmt.Sprintf("line %d: %.100s", step.line, step.command))
				if err != nil {
					t.Fatalf("line %d: %s: %v", step.line, step.command, err)
				}
			}
		})
	}
}

// TestGuidesHideLabCommands keeps the guides usable on real servers. The tutorial may also be followed in the lab.
func TestGuidesHideLabCommands(t *testing.T) {
	guides, err := filepath.Glob("../docs/guides/*.md")
	if err != nil || len(guides) == 0 {
		t.Fatalf("found no guides: %v", err)
	}

	for _, guide := range guides {
		text, err := os.ReadFile(guide)
		if err != nil {
			t.Fatal(err)
		}

		for line := range strings.Lines(pageComment.ReplaceAllString(string(text), "")) {
			if labOnly.MatchString(line) {
				t.Errorf("%s shows %q, which works only in the lab: move it into a check comment", guide, line)
			}
		}
	}
}

// newPageLab starts the lab that a page asks for.
func newPageLab(t *testing.T, page string) *testLab {
	t.Helper()
	_, err := os.Stat(filepath.Join("..", "bin", "clients", "docker"))
	if err != nil && strings.Contains(page, "$ docker ") {
		need.Missing(t, "make clients makes the stock client, which the page uses: %v", err)
	}

	o, members := lab.Options{Nodes: 3}, 0
	if m := plainHosts.FindStringSubmatch(page); m != nil {
		o.Nodes, _ = strconv.Atoi(m[1])
		members, _ = strconv.Atoi(m[2])
	}

	m := machines.FindStringSubmatch(page)
	if m != nil {
		o.Off = true
		o.Nodes, _ = strconv.Atoi(m[1])
		t.Setenv("PATH", cloudCommands(t)+":"+os.Getenv("PATH"))
	}

	tl := newTestLabWith(t, o)
	if members > 0 {
		tl.createSwarm(members, 1)
	}

	if m != nil && m[2] != "" {
		tl.bootAll()
	} else if m != nil && m[3] != "" {
		count, _ := strconv.Atoi(m[3])
		tl.bootBare(count)
	}

	if strings.Contains(page, "<!-- with a name server -->") {
		t.Setenv("ZONE_KEY", tl.startZone())
		t.Setenv("PATH", cloudCommands(t)+":"+os.Getenv("PATH"))
	}

	return tl
}

// pageSession is what a reader of a page keeps from one step to the next.
type pageSession struct {
	lab *lab.Lab
	dir string
	env []string
}

func newPageSession(t *testing.T, l *lab.Lab) *pageSession {
	t.Helper()
	bin := filepath.Join(l.Root, "bin")
	path := laptopDir(l) + ":" + bin + ":" + filepath.Join(bin, "clients") + ":" + os.Getenv("PATH")
	env := append(os.Environ(), "PATH="+path, "DOCKER_CONFIG="+filepath.Join(l.Dir(), "client"), allowUnoptimized)
	return &pageSession{lab: l, dir: newPageDir(t, l.Root), env: env}
}

// startForge starts a Git server and an issuer of ID tokens on the client.
func (s *pageSession) startForge(tl *testLab) {
	need.Programs(tl.t, "git")
	l := tl.listenIn(lab.ClientNamespace, lab.ClientAddr+":9443")
	tl.t.Cleanup(func() { l.Close() })

	ca, err := gitserver.ServeHTTPS(l, gitserver.Server{Dir: s.dir}.Handler(""))
	tl.check(err)
	tl.check(s.writeFile("git-ca.pem", []string{ca}))

	ci, _ := tl.startIssuer()
	tl.check(s.writeFile("issuer.pem", []string{ci.CACert}))
	s.env = append(s.env, "ISSUER="+ci.URL, "ID_TOKEN="+ci.Sign(issuer.GitLabJob(), tl.listenerURL(1)),
		"GIT_CONFIG_GLOBAL="+os.DevNull, "EMAIL=anna@example.org", "GIT_AUTHOR_NAME=Anna", "GIT_COMMITTER_NAME=Anna")
}

// follow takes one step, and returns an error if its outcome differs from the page.
func (s *pageSession) follow(ctx context.Context, step pageStep) error {
	if step.file != "" {
		return s.writeFile(step.file, step.lines)
	}

	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if m := assignment.FindStringSubmatch(step.command); m != nil {
		out, err := s.run(ctx, step.host, "exec 2>/dev/null; value="+m[2]+`; printf %s "$value"`)
		s.env = append(s.env, m[1]+"="+out)
		return err
	}

	if !step.retried {
		return s.try(ctx, step)
	}

	ctx, cancelRetries := context.WithTimeout(ctx, retryTimeout)
	defer cancelRetries()
	return lab.WaitPatiently(ctx, "it answers as the page says", func(ctx context.Context) error {
		return s.try(ctx, step)
	})
}

// try runs a step's command once and compares its output with the page.
func (s *pageSession) try(ctx context.Context, step pageStep) error {
	out, err := s.run(ctx, step.host, step.command)
	if err != nil {
		return err
	}

	const refusal = "refuses this change" // "…" must not hide it
	if strings.Contains(out, refusal) && !strings.Contains(strings.Join(step.lines, " "), refusal) {
		return fmt.Errorf("the page does not show this refusal:\n%s", out)
	}
	return matchOutput(step.lines, out, step.anyOrder)
}

// run returns what a command prints on a host.
func (s *pageSession) run(ctx context.Context, host int, command string) (string, error) {
	cmd := s.lab.Command(ctx, host, enterMachine(s.lab, host, s.dir, "sh", "-c", command)...)
	cmd.Dir = s.dir
	cmd.Env = s.env
	if host > 0 {
		cmd.Env = append(cmd.Env, "DOCKER_HOST=unix://"+s.lab.Host(host).Socket)
	}

	out, err := cmd.CombinedOutput()
	if _, exited := err.(*exec.ExitError); exited {
		err = nil // only the output counts; a page may show an error
	}

	return string(out), err
}

func (s *pageSession) writeFile(name string, lines []string) error {
	path := filepath.Join(s.dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}

	// The name may be one of newPageDir's links into the repository.
	if err := os.RemoveAll(path); err != nil {
		return err
	}

	return os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o644)
}

// newPageDir returns a temporary working directory for a page, so that the files it writes stay out of the repository.
// The directory has links to the files that `make install` needs. It links no directory, which a page could write into.
func newPageDir(t *testing.T, root string) string {
	t.Helper()
	dir := t.TempDir()
	link := func(name string) {
		if err := os.Symlink(filepath.Join(root, name), filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}

	link("LICENSE")
	link("Makefile")
	for _, sub := range []string{"bin", "cmd", "dist", "dist/licenses"} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o755); err != nil {
			t.Fatal(err)
		}

		entries, err := os.ReadDir(filepath.Join(root, sub))
		if err != nil {
			t.Fatal(err)
		}

		for _, e := range entries {
			if !e.IsDir() {
				link(filepath.Join(sub, e.Name()))
			} else if err := os.Mkdir(filepath.Join(dir, sub, e.Name()), 0o755); err != nil {
				t.Fatal(err)
			}
		}
	}

	return dir
}

// enterMachine wraps a command line to run in dir inside a cloud machine's mount namespace. For other hosts it
// returns args unchanged.
func enterMachine(l *lab.Lab, host int, dir string, args ...string) []string {
	if host == 0 {
		return args
	}

	pid, err := l.DaemonPID(host)
	if _, statErr := os.Stat(machineScriptPath(l.Host(host))); statErr != nil || err != nil {
		return args
	}

	path := os.Getenv("PATH")
	enter := []string{"nsenter", fmt.Sprintf("--target=%d", pid), "--mount", "--wd=" + dir,
		"env", "PATH=" + path, "DOCKER_HOST=unix:///run/shoal.sock"}
	return append(enter, args...)
}

// cloudCommands returns a directory with the fake cloud's boot and terminate commands.
func cloudCommands(t *testing.T) string {
	t.Helper()
	root, err := lab.FindRoot()
	if err != nil {
		t.Fatal(err)
	}

	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	for _, name := range []string{"boot", "terminate"} {
		text := fmt.Sprintf("#!/bin/sh\n%s=%q exec %s %s \"$@\"\n", cloudEnv, root, self, name)
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}

	return dir
}
