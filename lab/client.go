package lab

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
)

// Shoal runs the client against host n and returns its trimmed standard output. If the command fails, the error is a
// [*ClientError].
func (l *Lab) Shoal(ctx context.Context, n int, args ...string) (string, error) {
	socket, err := filepath.Rel(l.Root, l.Host(n).Socket)
	if err != nil {
		return "", err
	}
	return l.runClient(ctx, l.Client, socket, args...)
}

// runClient runs an Engine API client in the root of the clone.
func (l *Lab) runClient(ctx context.Context, program, socket string, args ...string) (string, error) {
	if !filepath.IsAbs(program) {
		program = filepath.Join(l.Root, program)
	}

	// Advice would repeat a flag for the socket, and so differ from what a user on that host reads.
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = l.Root
	cmd.Env = append(daemonEnv(), "DOCKER_CONFIG="+filepath.Join(l.Dir(), "client"), "DOCKER_HOST=unix://"+socket)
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
