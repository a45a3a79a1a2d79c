package takeover

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/brand"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/timespec"
)

const (
	defaultTimeout = 5 * time.Minute
	// planTimeout limits a plan, which measures every volume.
	planTimeout = time.Hour
	// maxSecretSize limits a file of --secrets, in bytes. No secret is as large.
	maxSecretSize = 1 << 20
)

// The values of --failure-action, which are those of a service's update.
const (
	actionRollback = "rollback"
	actionPause    = "pause"
)

type options struct {
	request request

	projects, containers []string
	failureAction        string
	secretsDir           string
	dryRun, yes          bool
	part                 string
}

// AddCommands adds `takeover` to root.
func AddCommands(root *cobra.Command, dockerCLI *dryrun.Cli) {
	var o options
	cmd := &cobra.Command{
		Use:   "takeover [OPTIONS] [STACK...]",
		Short: "Migrate from a Docker swarm on the same machines, or go back",
		Long: `Move stacks from Docker to Shoal on the same machines, with their networks,
configs, secrets, registry credentials, images and volume data. First install
Shoal on the machines with "shoal up". If you do not name a stack, everything
moves. You can also name a service that belongs to no stack.

The command shows its plan and asks for confirmation. Shoal copies the data
while Docker is still serving, stops the stack in Docker, and then starts and
checks the stack. If the stack fails to start, Shoal moves it back to Docker.
Stacks that share a network, a volume or a folder move together.

The takeover continues if the client disconnects. After any interruption, run
the same command again. Nothing is removed from Docker, and --undo moves a
stack back to Docker with its current data.`,
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.part != "" {
				return brand.Keep(playPart(cmd.Context(), dockerCLI, o.part))
			}
			if err := o.completeRequest(args); err != nil {
				return err
			}

			wasAtWork, err := awaitEarlier(cmd.Context(), dockerCLI, o.dryRun)
			if err != nil {
				return err
			}

			return brand.Keep(runCommand(cmd, dockerCLI, &o, wasAtWork))
		},
	}

	f, r := cmd.Flags(), &o.request
	f.BoolVar(&r.Undo, "undo", false, "Move back to Docker, including the data that has changed")
	f.BoolVar(&r.DiscardChanges, "discard-changes", false, "With --undo, do not copy changed data back")
	f.StringArrayVar(&o.projects, "project", nil, "Move the containers of a Compose project")
	f.StringArrayVar(&o.containers, "container", nil, "Move a container, with its project if it has one")
	f.StringArrayVar(&r.Apart, "apart", nil, "Move stacks separately even though they share this network")
	f.StringArrayVar(&r.Move, "move", nil, "Rename this volume instead of copying it")
	f.StringVar(&o.secretsDir, "secrets", "", "Directory with a file for each secret that is a template")
	f.Var(timespec.NewFlag(&r.Timeout, defaultTimeout), "timeout",
		"Maximum time for a stack to stop, and again for it to start")
	f.StringVar(&o.failureAction, "failure-action", actionRollback, `Action on failure ("rollback", "pause")`)
	f.BoolVar(&o.dryRun, "dry-run", false, "Only show the plan")
	f.BoolVarP(&o.yes, "yes", "y", false, "Do not ask for confirmation")
	f.BoolVar(&r.Force, "force", false, "Accept the losses and risks that the plan names")

	f.StringVar(&o.part, "part", "", "Do the work of one of a takeover's containers")
	f.Lookup("part").Hidden = true
	root.AddCommand(cmd)
}

// completeRequest checks the flags, and adds to the request what is not one of them.
func (o *options) completeRequest(stacks []string) (err error) {
	r := &o.request
	switch {
	case o.failureAction != actionRollback && o.failureAction != actionPause:
		return fmt.Errorf("invalid --failure-action %q: it takes rollback or pause", o.failureAction)
	case r.Timeout <= 0:
		return fmt.Errorf("invalid --timeout %s: it must be more than 0", r.Timeout)
	case r.DiscardChanges && !r.Undo:
		return errors.New("--discard-changes needs --undo")
	case r.Undo && (len(r.Apart) > 0 || len(r.Move) > 0 || o.secretsDir != ""):
		return errors.New("--undo goes back as the takeover came: leave out --apart, --move and --secrets")
	}

	add := func(kind unitKind, names []string) {
		for _, name := range names {
			r.Units = append(r.Units, unit{kind, name})
		}
	}

	add(unitStack, stacks)
	add(unitProject, o.projects)
	add(unitContainer, o.containers)
	r.Pause, r.Logins = o.failureAction == actionPause, map[string]string{}
	if o.secretsDir != "" {
		r.Secrets, err = readSecretFiles(o.secretsDir)
	}

	return err
}

func readSecretFiles(dir string) (map[string][]byte, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("--secrets: %w", err)
	}

	files := map[string][]byte{}
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || info.Size() > maxSecretSize {
			continue // a plan names the secrets that lack their file
		}

		files[entry.Name()], err = os.ReadFile(path)
		if err != nil {
			return nil, fmt.Errorf("--secrets: %w", err)
		}
	}

	return files, nil
}

// runCommand plans, asks and follows. wasAtWork means that an earlier command may have done all already.
func runCommand(cmd *cobra.Command, dockerCLI *dryrun.Cli, o *options, wasAtWork bool) error {
	ctx := cmd.Context()
	heaviest, err := showPlan(cmd, dockerCLI, &o.request)
	if wasAtWork && errors.Is(err, errNothingToUndo) {
		return nil
	}
	if err != nil || len(o.request.Agreed) == 0 {
		return err
	}
	if err := checkWeight(heaviest, o.yes, o.request.Force); err != nil || o.dryRun {
		return err
	}

	if !o.yes {
		if err := confirm(ctx, dockerCLI); err != nil {
			return err
		}
	}

	l, err := startLead(ctx, dockerCLI.Client(), &o.request)
	if err != nil {
		return err
	}

	return l.follow(ctx, dockerCLI)
}

// awaitEarlier follows a takeover that is at work, and fails if that does. It also shows the log of one that has ended
// with nobody watching.
func awaitEarlier(ctx context.Context, cli command.Cli, dryRun bool) (found bool, err error) {
	running, ended, err := findLeaders(ctx, cli.Client())
	switch {
	case err != nil:
		return false, err
	case dryRun && len(running) > 0:
		return false, errors.New("a takeover is at work: follow it with the same command, without --dry-run")
	case dryRun:
		return false, nil
	}

	for _, l := range ended {
		fmt.Fprintln(cli.Out(), "An earlier takeover has ended without its client:")
		if err := l.follow(ctx, cli); err != nil && err.Error() != "" {
			fmt.Fprintln(cli.Out(), "It was cut off there.")
		}

		fmt.Fprintln(cli.Out())
	}

	for _, l := range running {
		fmt.Fprintf(cli.Out(), "A takeover is at work. To halt it: %s\n", l.haltCommand())
		if err := l.follow(ctx, cli); err != nil {
			return true, err
		}
	}

	return len(running)+len(ended) > 0, nil
}

// showPlan is [takeover.showPlan] on the real machines. It frees them again for the leading container.
func showPlan(cmd *cobra.Command, dockerCLI *dryrun.Cli, r *request) (fleet.Weight, error) {
	ctx, cancel := context.WithTimeout(cmd.Context(), planTimeout)
	defer cancel()

	f, err := fleet.Connect(ctx, dockerCLI)
	if err != nil {
		return 0, err
	}
	defer f.Close(ctx)

	preview := func(try func(client.APIClient) error) error {
		_, _, err := dockerCLI.Preflight(cmd.Context(), func() error { return try(dockerCLI.Client()) })
		return err
	}

	t := newTakeover(f, r, preview, dockerCLI.Out())

	return t.showPlan(ctx, func(image string) string {
		login, _ := command.RetrieveAuthTokenFromImage(dockerCLI.ConfigFile(), image) // it is only the second choice
		return login
	})
}

func confirm(ctx context.Context, streams command.Streams) error {
	if !streams.In().IsTerminal() {
		return errors.New("a takeover asks first, and there is no terminal: add --yes")
	}

	return prompt.Confirm(ctx, streams, "Go on?", "not confirmed, and nothing was changed")
}
