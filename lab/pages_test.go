package lab_test

import (
	"bytes"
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
)

// command is one command of a page in docs/guides, with its expected output.
//
// The commands in a page's ```console blocks run in order on a new lab of three hosts without a swarm:
//   - The prompt selects the host: "$ " or "node1$ ", "node2$ " and so on, or "client$ " for the outside client. A
//     trailing backslash continues the line.
//   - The lines up to the next prompt are the expected output. White space is collapsed. "…" matches any text within
//     a line or, on a line of its own, any number of lines.
//   - "$ NAME=$(…)" sets a variable for later commands.
//   - Read-only commands (ls, ps, inspect, logs, curl and so on) are retried until they match. Others run once.
//
// A page with the comment "machines: N" starts with N powered-off machines and a fake cloud with the commands "boot
// ZONES FILE" and "terminate NAME". With ", each a swarm" they are booted first. With ", M with SSH" the first M run
// sshd and no Shoal. See machine_test.go and ssh_test.go.
//
// A page with the comment "with a name server" gets bind9 on the client, and "terminate". See sites_test.go.
type command struct {
	line int
	host int // 0 is the client
	text string
	want []string
}

var (
	prompt          = regexp.MustCompile(`^(node([0-9]+)|client)?\$ (.*)$`)
	assignment      = regexp.MustCompile(`^([A-Z][A-Z0-9_]*)=(.*)$`)
	machines        = regexp.MustCompile(`<!-- machines: ([0-9]+)(, each a swarm)?(?:, ([0-9]+) with SSH)?`)
	readOnlyCommand = regexp.MustCompile(`\b(ls|ps|inspect|explain|logs|info|curl|dig|top --since|service schedule|service autoscale)\b`)
)

// retryTimeout is how long a read-only command is retried.
const retryTimeout = 90 * time.Second

// parsePage returns the commands of a page.
func parsePage(text string) ([]command, error) {
	var all []command
	inside, continued := false, false
	for i, line := range strings.Split(text, "\n") {
		switch {
		case !inside:
			inside = strings.TrimSpace(line) == "```console"
			continue
		case strings.TrimSpace(line) == "```":
			inside, continued = false, false
			continue
		}

		last := len(all) - 1
		if continued {
			all[last].text += "\n" + line
			continued = strings.HasSuffix(line, `\`)
			continue
		}

		m := prompt.FindStringSubmatch(line)
		switch {
		case m != nil:
			c := command{line: i + 1, host: 1, text: m[3]}
			if m[1] == "client" {
				c.host = 0
			} else if m[2] != "" {
				if _, err := fmt.Sscan(m[2], &c.host); err != nil {
					return nil, err
				}
			}

			all = append(all, c)
			continued = strings.HasSuffix(line, `\`)
		case last < 0:
			return nil, fmt.Errorf("line %d: output before the first command", i+1)
		default:
			all[last].want = append(all[last].want, line)
		}
	}

	if inside {
		return nil, fmt.Errorf("a console block does not end")
	}

	return all, nil
}

// matchOutput returns an error if a command's output does not match the page.
func matchOutput(want []string, got string) error {
	clean := func(lines []string) []string {
		var out []string
		for _, l := range lines {
			l = strings.Join(strings.Fields(l), " ")
			if l != "" {
				out = append(out, l)
			}
		}

		return out
	}
	w := clean(want)
	var pattern strings.Builder
	pattern.WriteString(`^`)
	for _, line := range w {
		if line == "…" {
			pattern.WriteString(`(?:[^\n]*\n)*`)
			continue
		}

		for i, part := range strings.Split(line, "…") {
			if i > 0 {
				pattern.WriteString(`[^\n]*?`)
			}

			pattern.WriteString(regexp.QuoteMeta(part))
		}

		pattern.WriteString("\n")
	}

	pattern.WriteString(`$`)
	re, err := regexp.Compile(pattern.String())
	if err != nil {
		return err
	}

	g := clean(strings.Split(got, "\n"))
	text := ""
	if len(g) > 0 {
		text = strings.Join(g, "\n") + "\n"
	}

	if !re.MatchString(text) {
		return fmt.Errorf("the page says\n\t%s\nand it printed\n\t%s", strings.Join(w, "\n\t"), strings.Join(g, "\n\t"))
	}

	return nil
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
	for _, sub := range []string{"bin", "cmd", "dist"} {
		if err := os.Mkdir(filepath.Join(dir, sub), 0o755); err != nil {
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

// runPage runs the commands of a page on a lab. All hosts share one temporary working directory.
func runPage(t *testing.T, l *lab.Lab, all []command) error {
	dir := newPageDir(t, l.Root)
	path := laptopDir(l) + ":" + filepath.Join(l.Root, "bin") + ":" + filepath.Join(l.Root, "bin", "clients") + ":" +
		os.Getenv("PATH")
	env := append(os.Environ(), "PATH="+path, "DOCKER_CONFIG="+filepath.Join(l.Dir(), "client"))

	runOnce := func(ctx context.Context, c command) (string, error) {
		cmd := l.Command(ctx, c.host, enterMachine(l, c.host, dir, "sh", "-c", c.text)...)
		cmd.Dir = dir
		cmd.Env = env
		if c.host > 0 {
			cmd.Env = append(cmd.Env, "DOCKER_HOST=unix://"+l.Host(c.host).Socket)
		}

		out, err := cmd.CombinedOutput()
		if _, exited := err.(*exec.ExitError); exited {
			err = nil // only the output counts; a page may show an error
		}

		return string(out), err
	}

	for _, c := range all {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		began := time.Now()
		err := func() error {
			if m := assignment.FindStringSubmatch(c.text); m != nil {
				out, err := runOnce(ctx, command{host: c.host, text: `printf %s "` + m[2] + `"`})
				env = append(env, m[1]+"="+out)
				return err
			}

			if !readOnlyCommand.MatchString(c.text) {
				out, err := runOnce(ctx, c)
				if err != nil {
					return err
				}

				return matchOutput(c.want, out)
			}

			ctx, cancel := context.WithTimeout(ctx, retryTimeout)
			defer cancel()
			return lab.Wait(ctx, "it answers as the page says", func(ctx context.Context) error {
				out, err := runOnce(ctx, c)
				if err != nil {
					return err
				}

				return matchOutput(c.want, out)
			})
		}()
		cancel()
		logSlow(t, began, fmt.Sprintf("line %d: %.100s", c.line, c.text))
		if err != nil {
			return fmt.Errorf("line %d: %s: %w", c.line, c.text, err)
		}
	}

	return nil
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

	dir := t.TempDir()
	for _, name := range []string{"boot", "terminate"} {
		text := fmt.Sprintf("#!/bin/sh\n%s=%q exec %s %s \"$@\"\n", cloudEnv, root, os.Args[0], name)
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}

	return dir
}

func TestPages(t *testing.T) {
	pages, err := filepath.Glob(filepath.Join("..", "docs", "guides", "*.md"))
	if err != nil {
		t.Fatal(err)
	}

	if len(pages) == 0 {
		t.Fatal("docs/guides has no pages")
	}

	for _, p := range pages {
		t.Run(strings.TrimSuffix(filepath.Base(p), ".md"), func(t *testing.T) {
			text, err := os.ReadFile(p)
			if err != nil {
				t.Fatal(err)
			}

			all, err := parsePage(string(text))
			if err != nil {
				t.Fatal(err)
			}

			if len(all) == 0 {
				return // a page without commands, such as the index
			}

			if _, err := os.Stat(filepath.Join("..", "bin", "clients", "docker")); err != nil && bytes.Contains(text, []byte("$ docker ")) {
				skipOrFail(t, "make clients makes the stock client, which the page uses: "+err.Error())
			}

			o := lab.Options{Nodes: 3}
			if m := machines.FindSubmatch(text); m != nil {
				o.Off = true
				o.Nodes, _ = strconv.Atoi(string(m[1]))
				t.Setenv("PATH", cloudCommands(t)+":"+os.Getenv("PATH"))
			}

			tl := newTestLabWith(t, o)
			if m := machines.FindSubmatch(text); m != nil && len(m[2]) > 0 {
				tl.bootAll()
			} else if m != nil && len(m[3]) > 0 {
				count, _ := strconv.Atoi(string(m[3]))
				tl.bootBare(count)
			}

			if bytes.Contains(text, []byte("<!-- with a name server -->")) {
				t.Setenv("ZONE_KEY", tl.startZone())
				t.Setenv("PATH", cloudCommands(t)+":"+os.Getenv("PATH"))
			}

			if err := runPage(t, tl.Lab, all); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestParsePage(t *testing.T) {
	all, err := parsePage("# A\n\n```console\n$ shoal a \\\n    b\nout 1\nnode2$ shoal c\nclient$ curl x\nout 2\nout 3\n```\n\n```\n$ not run\n```\n")
	if err != nil {
		t.Fatal(err)
	}

	want := "[{4 1 shoal a \\\n    b [out 1]} {7 2 shoal c []} {8 0 curl x [out 2 out 3]}]"
	if got := fmt.Sprint(all); got != want {
		t.Errorf("%s, want %s", got, want)
	}

	for _, bad := range []string{"```console\nout\n```", "```console\n$ x\n"} {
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
			if err := matchOutput(strings.Split(tt.want, "\n"), tt.got); (err == nil) != tt.ok {
				t.Errorf("matches: %v", err)
			}
		})
	}
}
