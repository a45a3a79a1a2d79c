package lab

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// session runs the quickstart. It prints each command as a user would type it, followed by its output.
type session struct {
	lab   *Lab
	start time.Time
}

// Quickstart creates a lab of three hosts and runs a first session: it creates a swarm and a service,
// checks that every host serves it and preserves the client's address, and kills a host. It leaves the lab running.
func (l *Lab) Quickstart(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()

	s := &session{lab: l, start: time.Now()}
	steps := []struct {
		title string
		do    func(context.Context) error
	}{
		{"Three hosts, each with a shoald, a registry and a client outside", func(ctx context.Context) error {
			return l.Up(ctx, Options{Nodes: 3})
		}},
		{"One command makes a swarm, one on each other host joins it", s.createSwarm},
		{"A service of three tasks, published on port 8080 of every host", s.createService},
		{"Every host answers, whichever runs a task, and the task sees the client's own address", s.checkRoutingMesh},
		{"A host loses its power: its tasks come back on the others", s.killHost},
	}

	for i, st := range steps {
		l.logf("\n%d. %s", i+1, st.title)
		begin := time.Now()
		if err := st.do(ctx); err != nil {
			return fmt.Errorf("quickstart, step %d (%s): %w", i+1, st.title, err)
		}

		l.logf("   ✓ %.1f s", time.Since(begin).Seconds())
	}

	l.logf(`
The swarm is up after %.0f s, and stays up. Try

   bin/shoal -H unix://.lab/node1/shoal.sock node ls
   make shell NODE=1        a shell on the first host: shoal service ps hello
   make shell NODE=0        a shell on the client: curl 198.18.0.2:8080
   make lab-start NODE=3    boot the host that lost its power
   make down                remove everything`, time.Since(s.start).Seconds())
	return nil
}

// shoal prints and runs a client command against host n, and returns its standard output.
func (s *session) shoal(ctx context.Context, n int, args ...string) (string, error) {
	socket, err := filepath.Rel(s.lab.Root, s.lab.Host(n).Socket)
	if err != nil {
		return "", err
	}

	s.lab.logf("$ bin/shoal -H unix://%s %s", socket, strings.Join(args, " "))
	out, err := s.lab.Shoal(ctx, n, args...)
	s.printOutput(out)
	return out, err
}

// progressLine matches the progress lines that a terminal would overwrite.
var progressLine = regexp.MustCompile(`^(overall progress: |verify: Waiting |\d+/\d+: )`)

// printOutput prints a command's output, indented. It omits progress lines, except at the very end.
func (s *session) printOutput(out string) {
	lines := strings.Split(out, "\n")
	for i, line := range lines {
		if progressLine.MatchString(line) && i+1 < len(lines) {
			continue
		}
		s.lab.logf("  %s", strings.TrimRight(line, " "))
	}
}

// Shoal runs bin/shoal against host n and returns its trimmed standard output. If the command fails, the error is a
// [*ClientError].
func (l *Lab) Shoal(ctx context.Context, n int, args ...string) (string, error) {
	socket, err := filepath.Rel(l.Root, l.Host(n).Socket)
	if err != nil {
		return "", err
	}
	return l.runClient(ctx, filepath.Join("bin", "shoal"), socket, args...)
}

// runClient runs an Engine API client in the root of the clone.
func (l *Lab) runClient(ctx context.Context, program, socket string, args ...string) (string, error) {
	if !filepath.IsAbs(program) {
		program = filepath.Join(l.Root, program)
	}

	cmd := exec.CommandContext(ctx, program, append([]string{"-H", "unix://" + socket}, args...)...)
	cmd.Dir = l.Root
	cmd.Env = append(daemonEnv(), "DOCKER_CONFIG="+filepath.Join(l.Dir(), "client"))
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	text := strings.TrimSpace(string(out))
	if err != nil {
		return text, &ClientError{Args: args, Output: strings.TrimSpace(errs.String()), Err: err}
	}

	return text, nil
}

// ClientError describes a failed client command.
type ClientError struct {
	Args   []string
	Output string // standard error
	Err    error
}

func (e *ClientError) Error() string {
	return fmt.Sprintf("%s: %v: %s", strings.Join(e.Args, " "), e.Err, e.Output)
}

func (e *ClientError) Unwrap() error { return e.Err }

func (s *session) createSwarm(ctx context.Context) error {
	first := s.lab.Host(1)
	if _, err := s.shoal(ctx, 1, "swarm", "init", "--advertise-addr", first.Addr); err != nil {
		return err
	}

	token, err := s.shoal(ctx, 1, "swarm", "join-token", "-q", "worker")
	if err != nil {
		return err
	}

	for n := 2; n <= 3; n++ {
		if _, err := s.shoal(ctx, n, "swarm", "join", "--token", token, first.Addr+":2377"); err != nil {
			return err
		}
	}

	_, err = s.shoal(ctx, 1, "node", "ls")
	return err
}

func (s *session) createService(ctx context.Context) error {
	for _, args := range [][]string{
		{"service", "create", "--name", "hello", "--replicas", "3", "--publish", "8080:80", "hello:1"},
		{"service", "ls"},
		{"service", "ps", "hello"},
		{"service", "scale", "hello=6"},
	} {
		if _, err := s.shoal(ctx, 1, args...); err != nil {
			return err
		}
	}

	return nil
}

// checkRoutingMesh sends requests from the outside client to each host until several tasks have responded. It
// retries, because a task may receive connections slightly after it is reported as running.
func (s *session) checkRoutingMesh(ctx context.Context) error {
	if _, err := exec.LookPath("curl"); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()

	seen := map[string]bool{}
	for n := 1; n <= 3; n++ {
		url := "http://" + s.lab.Host(n).Addr + ":8080"
		s.lab.logf("$ ip netns exec %s curl -s %s", ClientNamespace, url)
		var last string
		err := Wait(ctx, "two tasks answer on "+url, func(ctx context.Context) error {
			responses := map[string]string{}
			for range 8 {
				out, err := s.lab.Command(ctx, 0, "curl", "-sS", "--max-time", "3", url).CombinedOutput()
				if err != nil {
					return fmt.Errorf("%w: %s", err, strings.TrimSpace(string(out)))
				}

				a := parseHelloResponse(string(out))
				if a["client"] != ClientAddr {
					return GiveUp(fmt.Errorf("the task saw the client's address as %q, not %s",
						a["client"], ClientAddr))
				}

				responses[a["hostname"]] = string(out)
				seen[a["hostname"]] = true
				last = fmt.Sprintf("hello %s from task %s to client %s", a["version"], a["hostname"], a["client"])
			}

			if len(responses) < 2 {
				return fmt.Errorf("only %q answered", slices.Collect(maps.Keys(responses)))
			}

			last += fmt.Sprintf(" (%d different tasks in 8 answers)", len(responses))
			return nil
		})
		if err != nil {
			return err
		}

		s.printOutput(last)
	}

	s.lab.logf("  %d of 6 tasks have answered, on 3 hosts", len(seen))
	return nil
}

// parseHelloResponse parses the "name: value" lines that the hello image serves.
func parseHelloResponse(out string) map[string]string {
	a := map[string]string{}
	for line := range strings.Lines(out) {
		if k, v, ok := strings.Cut(strings.TrimSpace(line), ": "); ok {
			a[k] = v
		}
	}
	return a
}

// killHost kills the third host and waits until six tasks run on the other two.
func (s *session) killHost(ctx context.Context) error {
	s.lab.logf("$ make lab-kill NODE=3")
	if err := s.lab.Kill(ctx, 3); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	err := Wait(ctx, "six tasks run on the hosts that are left", func(ctx context.Context) error {
		tasks, err := s.lab.Tasks(ctx, 1, "hello")
		if err != nil {
			return err
		}

		running := 0
		for _, t := range tasks {
			if t.Node != "node3" && t.Desired == "Running" && strings.HasPrefix(t.State, "Running") {
				running++
			}
		}

		if running != 6 {
			return fmt.Errorf("%d run", running)
		}

		return nil
	})
	if err != nil {
		return err
	}
	if _, err := s.shoal(ctx, 1, "node", "ls"); err != nil {
		return err
	}

	_, err = s.shoal(ctx, 1, "service", "ps", "hello", "--filter", "desired-state=running")
	return err
}

// Task is a row of `service ps`.
type Task struct {
	ID      string
	Name    string
	Image   string
	Node    string
	Desired string
	State   string
	Error   string
}

// Tasks lists the current and past tasks of a service, as seen by host n.
func (l *Lab) Tasks(ctx context.Context, n int, service string) ([]Task, error) {
	const format = "{{.ID}}|{{.Name}}|{{.Image}}|{{.Node}}|{{.DesiredState}}|{{.CurrentState}}|{{.Error}}"
	out, err := l.Shoal(ctx, n, "service", "ps", "--no-trunc", "--format", format, service)
	if err != nil {
		return nil, err
	}

	var tasks []Task
	for line := range strings.Lines(out) {
		f := strings.SplitN(strings.TrimSpace(line), "|", 7)
		if len(f) != 7 {
			return nil, errors.New("service ps printed " + line)
		}

		tasks = append(tasks, Task{f[0], f[1], f[2], f[3], f[4], f[5], f[6]})
	}

	return tasks, nil
}

// CheckBuilt returns an error if a build output or system tool that the lab needs is missing.
func (l *Lab) CheckBuilt() error {
	for _, f := range []string{
		"bin/shoal", "bin/shoald", "bin/containerd-shim-shoal-v1", "bin/shoal-init", "bin/shoal-wireguard",
		"bin/shoal-aws", "bin/shoal-edge", "bin/lab", "bin/images",
	} {
		if _, err := os.Stat(filepath.Join(l.Root, f)); err != nil {
			return fmt.Errorf("%w (run make build images)", err)
		}
	}

	for _, p := range []string{"ip", "nsenter", "unshare", "nft", "runc", "curl"} {
		if _, err := exec.LookPath(p); err != nil {
			return fmt.Errorf("%w (make prereqs installs it)", err)
		}
	}

	return nil
}
