package oneoff

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/opts"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// exitFailure is the exit code of a failure that is not the command's, as for `docker run`.
	exitFailure = 125
	// placementTimeout is how long a command's task may wait for a node.
	placementTimeout = 30 * time.Second
	// quietWait is how long the client waits for a task before it prints why.
	quietWait = 2 * time.Second
)

// extendRun lets `service run` take a command and flags. Without either it stays the command that runs a job.
func extendRun(run *cobra.Command, dockerCLI command.Cli) {
	run.Use = "run [OPTIONS] SERVICE [COMMAND] [ARG...]"
	run.Short = "Run a one-off command in a new task, or run a job now"
	run.Long = `Run a command in a new task with the service's image, environment, secrets,
networks and volumes, and exit with its exit code. The task does not receive
traffic, and its output is not logged. If this client disconnects, the task is
stopped after 30 seconds.

Without a command or an option:
` + run.Long
	run.Example = `  shoal service run -it shop_web rails console
  shoal service run -i shop_web python - <fix.py
  shoal service run nightly-report`

	var c shoalapi.Command
	env := opts.NewListOpts(opts.ValidateEnv)
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	own.BoolVarP(&c.Stdin, "interactive", "i", false, "Pass standard input to the command")
	own.BoolVarP(&c.TTY, "tty", "t", false, "Allocate a pseudo-TTY")
	own.VarP(&env, "env", "e", "Set environment variables")
	own.StringVarP(&c.User, "user", "u", "", `Username or UID (format: "<name|uid>[:<group|gid>]")`)
	own.StringVarP(&c.WorkingDir, "workdir", "w", "", "Working directory inside the container")
	entrypoint := own.String("entrypoint", "", "Overwrite the entrypoint of the service and its image")
	own.StringVar(&c.Image, "image", "", "Run this image instead of the service's, as `NAME@DIGEST`")
	own.StringSliceVar(&c.Allow, "allow", nil, "Accept operators' inputs, with the `fingerprint` that a refusal names")
	own.BoolVar(&c.Init, "init", true, "Run an init inside the container that forwards signals")
	run.Flags().AddFlagSet(own)

	runJob := run.RunE
	arguments := parseFlagsAroundFirst(run)
	run.RunE = func(cmd *cobra.Command, args []string) error {
		isOneOff := len(*arguments) > 0
		own.VisitAll(func(f *pflag.Flag) { isOneOff = isOneOff || f.Changed })
		if !isOneOff {
			return explainNoJob(runJob(cmd, args[:1]))
		}
		if dry, _ := cmd.Flags().GetBool("dry-run"); dry {
			return errors.New("--dry-run shows the run of a job, but not what a command would do")
		}

		c.Args = *arguments
		c.Env = slices.DeleteFunc(env.GetSlice(), func(v string) bool { return !strings.Contains(v, "=") })
		if own.Changed("entrypoint") {
			c.Entrypoint = []string{*entrypoint}
		}

		return asExitStatus(cmd.Context(), runCommand(cmd.Context(), dockerCLI, args[0], c))
	}
}

// explainNoJob adds the way out to the daemon's refusal to run a service that is no job.
func explainNoJob(err error) error {
	if errdefs.IsInvalidArgument(err) {
		return fmt.Errorf("%w\nTo run a command in a task of this service, write it after the name", err)
	}
	return err
}

// parseFlagsAroundFirst lets cmd take flags before and right after its first argument. It returns where the remaining
// arguments will be, whose flags are left alone.
func parseFlagsAroundFirst(cmd *cobra.Command) *[]string {
	var rest []string
	cmd.Flags().SetInterspersed(false)
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if err := cli.RequiresMinArgs(1)(cmd, args); err != nil {
			return err
		}
		if err := cmd.Flags().Parse(slices.Clone(args[1:])); err != nil {
			return cmd.FlagErrorFunc()(cmd, err)
		}
		if help, _ := cmd.Flags().GetBool("help"); help {
			return pflag.ErrHelp
		}

		rest = cmd.Flags().Args()
		return nil
	}
	return &rest
}

// asExitStatus gives a failure that is not the command's its exit code.
func asExitStatus(ctx context.Context, err error) error {
	if _, hasCode := errors.AsType[cli.StatusError](err); err == nil || hasCode {
		return err
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return cli.StatusError{StatusCode: exitFailure, Status: err.Error()}
}

// runCommand runs a one-off command to its end.
func runCommand(ctx context.Context, dockerCLI command.Cli, service string, c shoalapi.Command) (err error) {
	if err := dockerCLI.In().CheckTty(c.Stdin, c.TTY); err != nil {
		return err
	}
	if c.TTY {
		height, width := dockerCLI.Out().GetTtySize()
		c.ConsoleSize = [2]uint16{uint16(min(height, math.MaxUint16)), uint16(min(width, math.MaxUint16))}
	}

	task, err := startCommand(ctx, dockerCLI, service, c)
	if errdefs.IsNotFound(err) {
		return fmt.Errorf("%w%s", err, suggestFullNames(ctx, dockerCLI.Client(), service))
	}
	if err != nil {
		return err
	}

	s := newSession(ctx, dockerCLI, task, c)
	defer s.close()
	defer func() {
		if _, hasExited := errors.AsType[cli.StatusError](err); err != nil && !hasExited {
			stopCommand(ctx, dockerCLI, task)
		}
	}()

	container, err := waitUntilReady(ctx, dockerCLI, task, s.keepAlive)
	if err != nil {
		return err
	}

	return s.run(container)
}

func startCommand(ctx context.Context, dockerCLI command.Cli, service string, c shoalapi.Command) (string, error) {
	var started shoalapi.CommandStarted
	err := daemon.SendJSON(ctx, dockerCLI, http.MethodPost, shoalapi.PathServiceCommands.For(service), c, &started)
	return started.Task, err
}

// stopCommand ends the task sooner than its node would, and also one that has no node.
func stopCommand(ctx context.Context, dockerCLI command.Cli, task string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()

	if resp, err := daemon.Do(ctx, dockerCLI, http.MethodDelete, shoalapi.PathCommand.For(task), "", nil); err == nil {
		resp.Body.Close()
	}
}

// waitUntilReady returns the task's container once that waits for its client. It calls onNode whenever it sees the
// task assigned to a node.
func waitUntilReady(ctx context.Context, dockerCLI command.Cli, id string, onNode func(node string)) (string, error) {
	begun, answered, said := time.Now(), time.Now(), ""
	for pause := 10 * time.Millisecond; ; pause = min(pause+pause/4, retryInterval) {
		if err := wait.Sleep(ctx, pause); err != nil {
			return "", err
		}

		t, err := inspectTask(ctx, dockerCLI.Client(), id)
		if errdefs.IsNotFound(err) || err != nil && time.Since(answered) > cluster.ClientTimeout {
			return "", err
		}
		if err != nil { // an election
			continue
		}

		answered = time.Now()
		isAssigned := !cluster.StateBefore(t.Status.State, swarm.TaskStateAssigned)
		if isAssigned && t.NodeID != "" {
			onNode(t.NodeID)
		}

		switch status := describeStatus(t); {
		case cluster.Terminal(t.Status.State) || !(&cluster.Task{Task: t}).WantsToRun():
			return "", fmt.Errorf("the command did not start: its task is %s", status)
		case t.Status.State == swarm.TaskStateReady && t.Status.ContainerStatus != nil:
			return t.Status.ContainerStatus.ContainerID, nil
		case !isAssigned && time.Since(begun) > placementTimeout:
			return "", fmt.Errorf("the command did not start: after %v its task is %s", placementTimeout, status)
		case status != said && time.Since(begun) > quietWait:
			said = status
			fmt.Fprintln(dockerCLI.Err(), "Waiting: the task is", status)
		}
	}
}

func inspectTask(ctx context.Context, api client.APIClient, id string) (swarm.Task, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	found, err := api.TaskInspect(ctx, id, client.TaskInspectOptions{})
	return found.Task, err
}

func describeStatus(t swarm.Task) string {
	status := string(t.Status.State)
	if !cluster.Terminal(t.Status.State) && !(&cluster.Task{Task: t}).WantsToRun() {
		status = "being stopped"
	}

	if t.Status.Err != "" {
		status += ": " + daemon.Printable(t.Status.Err)
	}
	return status
}
