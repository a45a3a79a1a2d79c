package console

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/docker/cli/cli/config"

	"shoal.dev/shoal/cmd/shoal/internal/advice"
)

// maxJobOutput limits what is kept of a command's output, in bytes. The beginning is dropped first.
const maxJobOutput = 256 << 10

// The states of a [job].
const (
	jobRunning = "running"
	jobPlanned = "planned" // a dry run has succeeded
	jobDone    = "done"
	jobFailed  = "failed"
)

// form is what the user has entered on the page. The commands check the values.
type form struct {
	// Action is "connect", "drill", or a subcommand of `shoal cloud`.
	Action                   string
	Name, Provider, Location string
	Type, Managers, Workers  string
	Server                   string
	AllowsData               bool
	AllowsProtected          bool
	// A drill's files are on the user's computer, so the page never has the secrets in them.
	Repository, PasswordFile, KeyFile string

	// IsConfirmed asks for the change itself, rather than for its plan. To remove a swarm, TypedName must be its name.
	IsConfirmed bool
	TypedName   string
}

// arguments returns the command line of the form. No value can become a flag.
func (f form) arguments() (args []string, err error) {
	addFlag := func(name, value string) {
		if value != "" {
			args = append(args, "--"+name+"="+value)
		}
	}

	args = []string{"cloud", f.Action}
	operand := f.Name
	switch f.Action {
	case "create", "rm":
	case "scale", "replace":
		addFlag("name", f.Name)
		operand = f.Server
	case "drill":
		args, operand = []string{"cloud", "create", "--drill"}, f.Name+"-drill"
		addFlag("restore", f.Repository)
		addFlag("password-file", f.PasswordFile)
		addFlag("key-file", f.KeyFile)
	case "connect":
		args, operand = []string{"up"}, f.Server
		addFlag("name", f.Name)
	default:
		return nil, fmt.Errorf("unknown action %q", f.Action)
	}

	addFlag("provider", f.Provider)
	addFlag("location", f.Location)
	addFlag("type", f.Type)
	addFlag("managers", f.Managers)
	addFlag("workers", f.Workers)
	if f.AllowsData {
		addFlag("allow", "data")
	}
	if f.AllowsProtected {
		addFlag("allow", "protected")
	}

	if f.IsConfirmed {
		args = append(args, "--yes")
	} else {
		args = append(args, "--dry-run")
	}

	if strings.HasPrefix(operand, "-") {
		return nil, fmt.Errorf("invalid name %q: it must not begin with a hyphen", operand)
	}
	if operand != "" {
		args = append(args, operand)
	}
	return args, nil
}

// runClient runs the client with these arguments and without input.
type runClient func(ctx context.Context, args []string, output io.Writer) error

// runOwnProgram is a [runClient]. The command inherits the environment, which has the clouds' credentials.
func runOwnProgram(ctx context.Context, args []string, output io.Writer) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}

	cmd := exec.CommandContext(ctx, self, append([]string{"--config", config.Dir()}, args...)...)
	cmd.Stdout, cmd.Stderr = output, output
	cmd.WaitDelay = time.Second // for an ssh that outlives it
	if err := cmd.Run(); !errors.Is(err, exec.ErrWaitDelay) {
		return err
	}
	return nil
}

// job is the latest command, as the page shows it.
type job struct {
	Form    form
	Command string
	Output  string
	State   string
}

// jobRunner runs one command at a time. A command goes on if the page is closed.
type jobRunner struct {
	run runClient

	mu  sync.Mutex
	job job
}

func (r *jobRunner) describe() job {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.job
}

// Write adds to the job's output.
func (r *jobRunner) Write(p []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	output := r.job.Output + string(p)
	r.job.Output = output[max(0, len(output)-maxJobOutput):]
	return len(p), nil
}

// start runs a form's command. It makes a change only if the latest job has shown the plan of the same form.
func (r *jobRunner) start(ctx context.Context, f form) error {
	args, err := f.arguments()
	if err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	planned := f
	planned.IsConfirmed, planned.TypedName = false, ""
	switch {
	case r.job.State == jobRunning:
		return errors.New("another command is still running")
	case f.IsConfirmed && (r.job.State != jobPlanned || r.job.Form != planned):
		return errors.New("this is not the latest plan: show the plan again")
	case f.IsConfirmed && f.Action == "rm" && f.TypedName != f.Name:
		return fmt.Errorf("to delete the swarm, type its name, %s", f.Name)
	}

	r.job = job{Form: f, Command: formatCommand(args), State: jobRunning}
	go func() { r.finish(r.run(ctx, args, r)) }()
	return nil
}

func formatCommand(args []string) string {
	command := "shoal"
	for _, arg := range args {
		command += " " + advice.Quote(arg)
	}
	return command
}

func (r *jobRunner) finish(err error) {
	if _, hasExplained := errors.AsType[*exec.ExitError](err); err != nil && !hasExplained {
		fmt.Fprintln(r, err)
	}

	r.mu.Lock()
	defer r.mu.Unlock()

	switch {
	case err != nil:
		r.job.State = jobFailed
	case r.job.Form.IsConfirmed:
		r.job.State = jobDone
	default:
		r.job.State = jobPlanned
	}
}
