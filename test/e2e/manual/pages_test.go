package manual_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/gitserver"
	"shoal.dev/shoal/lab/issuer"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/need"
)

var (
	plainHosts = regexp.MustCompile(`<!-- hosts: ([0-9]+)(?:, ([0-9]+) in a swarm)? -->`)
	inExample  = regexp.MustCompile(`<!-- in a copy of (examples/[a-z]+) -->`)
	machines   = regexp.MustCompile(`<!-- machines: ([0-9]+)(, each a swarm)?(?:, ([0-9]+) with SSH)?`)

	pageComment = regexp.MustCompile(`(?s)<!--.*?-->`)
	// labOnly matches the commands of the fake cloud, and the address of the test certificate authority.
	labOnly = regexp.MustCompile(`\$ (boot|terminate) |` + regexp.QuoteMeta(lab.Authority))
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
	pages, err := lab.ReadPages("../../..")
	if err != nil {
		t.Fatal(err)
	}

	for _, page := range pages {
		t.Run(page.Name, func(t *testing.T) {
			steps, err := e2e.ParsePage(page.Text)
			if err != nil {
				t.Fatal(err)
			}

			tl := newPageLab(t, page.Text)
			session := e2e.NewPageSession(t, tl.Lab)
			if strings.Contains(page.Text, "<!-- with a forge -->") {
				startForge(session, tl)
			}
			if m := inExample.FindStringSubmatch(page.Text); m != nil {
				session.Dir = t.TempDir()
				if err := os.CopyFS(session.Dir, os.DirFS(filepath.Join("../../..", m[1]))); err != nil {
					t.Fatal(err)
				}
			}

			for _, step := range steps {
				began := time.Now()
				err := session.Follow(t.Context(), step)
				e2e.LogSlow(t, began, fmt.Sprintf("line %d: %.100s", step.Line, step.Command))
				if err != nil {
					t.Fatalf("line %d: %s: %v", step.Line, step.Command, err)
				}
			}
		})
	}
}

// TestGuidesHideLabCommands keeps the guides usable on real servers. The tutorial may also be followed in the lab.
func TestGuidesHideLabCommands(t *testing.T) {
	guides, err := filepath.Glob("../../../docs/guides/*.md")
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
func newPageLab(t *testing.T, page string) *e2e.TestLab {
	t.Helper()
	_, err := os.Stat(filepath.Join("../../..", "bin", "clients", "docker"))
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

	tl := e2e.NewLabWith(t, o)
	if members > 0 {
		tl.CreateSwarm(members, 1)
	}

	if m != nil && m[2] != "" {
		tl.BootAll()
	} else if m != nil && m[3] != "" {
		count, _ := strconv.Atoi(m[3])
		tl.BootBare(count)
	}

	if strings.Contains(page, "<!-- with a name server -->") {
		t.Setenv("ZONE_KEY", tl.StartZone())
		t.Setenv("PATH", cloudCommands(t)+":"+os.Getenv("PATH"))
	}

	return tl
}

// startForge starts a Git server and an issuer of ID tokens on the client.
func startForge(s *e2e.PageSession, tl *e2e.TestLab) {
	need.Programs(tl.T, "git")
	l := tl.ListenIn(lab.ClientNamespace, lab.ClientAddr+":9443")
	tl.T.Cleanup(func() { l.Close() })

	ca, err := gitserver.ServeHTTPS(l, gitserver.Server{Dir: s.Dir}.Handler(""))
	tl.Check(err)
	tl.Check(s.WriteFile("git-ca.pem", []string{ca}))

	ci, _ := tl.StartIssuer()
	tl.Check(s.WriteFile("issuer.pem", []string{ci.CACert}))
	s.Env = append(s.Env, "ISSUER="+ci.URL, "ID_TOKEN="+ci.Sign(issuer.GitLabJob(), tl.ListenerURL(1)),
		"GIT_CONFIG_GLOBAL="+os.DevNull, "EMAIL=anna@example.org", "GIT_AUTHOR_NAME=Anna", "GIT_COMMITTER_NAME=Anna")
}

// TestMain lets the test program act as the commands of [cloudCommands].
func TestMain(m *testing.M) {
	root := os.Getenv(cloudEnv)
	if root == "" {
		os.Exit(m.Run())
	}

	if err := runCloud(root, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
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
