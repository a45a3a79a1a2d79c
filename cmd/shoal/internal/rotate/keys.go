package rotate

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/timespec"
)

const (
	keysCommand    = "shoal swarm rotate-keys"
	maxListedNodes = 50
)

type keysOptions struct {
	request shoalapi.KeyRotationRequest
	timeout time.Duration
	yes     bool
}

func newKeysCommand(dockerCLI command.Cli) *cobra.Command {
	var o keysOptions
	o.request = shoalapi.KeyRotationRequest{Addresses: map[string]string{}, KeySecrets: map[string]string{}}
	cmd := &cobra.Command{
		Use:   "rotate-keys [OPTIONS]",
		Short: "Replace all of the swarm's keys after a break-in",
		Long: `Replace the swarm's CA, node certificates, join tokens and unlock key. End all
sessions, tokens and console passwords, and order new HTTPS certificates.
Start a new backup repository beside each existing one, and back up to it.
Pause Git deployments and automatic image updates, and stop unfinished
rollouts. Then list what only you can change or check. Services keep running.

First remove the compromised nodes, and close port 2377 to all other machines
than the remaining nodes. If the command is interrupted, run it again.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runKeys(cmd.Context(), dockerCLI, o)
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}

	f := cmd.Flags()
	f.Func("repository", "Where to start a new backup repository, as `PLACE=ADDRESS`", addPairTo(o.request.Addresses))
	f.Func("key-secret", "The secret with a new repository's key, as `PLACE=SECRET`", addPairTo(o.request.KeySecrets))
	f.Var(timespec.NewFlag(&o.timeout, time.Hour), "timeout", "Maximum time to wait for the nodes and the new backups")
	f.BoolVarP(&o.yes, "yes", "y", false, "Do not ask for confirmation")
	return cmd
}

func addPairTo(pairs map[string]string) func(string) error {
	return func(pair string) error {
		name, value, _ := strings.Cut(pair, "=")
		switch {
		case name == "" || value == "":
			return errors.New("give PLACE=VALUE, with a name from shoal backup ls")
		case pairs[name] != "":
			return fmt.Errorf("%s is given twice", name)
		}

		pairs[name] = value
		return nil
	}
}

func runKeys(ctx context.Context, dockerCLI command.Cli, o keysOptions) error {
	post := func(path string, body any) error {
		return daemon.SendJSON(ctx, dockerCLI, http.MethodPost, path, body, nil)
	}
	if dryrun.IsActive(dockerCLI) {
		return post(shoalapi.PathKeyRotation, o.request)
	}

	if err := confirmRotation(ctx, dockerCLI, o.yes); err != nil {
		return err
	}
	if err := post(shoalapi.PathKeyRotation, o.request); err != nil {
		return daemon.WithoutPreamble(err)
	}

	// The keys come before the wait, because a manager that restarts meanwhile needs the new unlock key.
	if err := printNewKeys(ctx, dockerCLI); err != nil {
		return fmt.Errorf("%w\nTo see the new keys, run again: %s", err, keysCommand)
	}

	status, err := waitForRotation(ctx, dockerCLI, o.timeout)
	if err != nil {
		return fmt.Errorf("%w\nTo continue, run again: %s", err, keysCommand)
	}

	fmt.Fprintln(dockerCLI.Out(), "\nThe swarm's own keys are replaced. Only you can do the rest:")
	progress.PrintSteps(dockerCLI.Out(), status.ManualSteps)
	if err := post(shoalapi.PathKeyRotationFinish, nil); err != nil {
		return err
	}
	if len(status.Failures) > 0 {
		return fmt.Errorf("the keys are replaced, but these new backups have failed:\n  %s\nSee: shoal backup status",
			daemon.PrintableLines(strings.Join(status.Failures, "\n  ")))
	}
	return nil
}

func fetchRotation(ctx context.Context, dockerCLI command.Cli) (s shoalapi.KeyRotationStatus, err error) {
	_, err = daemon.GetJSON(ctx, dockerCLI, shoalapi.PathKeyRotation, &s)
	return s, err
}

func confirmRotation(ctx context.Context, dockerCLI command.Cli, yes bool) error {
	status, err := fetchRotation(ctx, dockerCLI)
	if err != nil {
		return err
	}

	if !status.BeganAt.IsZero() {
		fmt.Fprintf(dockerCLI.Out(), "Continuing the rotation of %s.\n"+
			"If the intruder has had access since then, run the command once more afterwards.\n",
			daemon.FormatTime(status.BeganAt))
		return nil
	}

	nodes := daemon.Printable(text.ListSome(status.Nodes, maxListedNodes))
	fmt.Fprintln(dockerCLI.Out(), progress.Wrap("These nodes get new keys, so you must trust them all: "+nodes, "  "))
	if len(status.Pauses) > 0 {
		fmt.Fprintln(dockerCLI.Out(), "The intruder may have set these up, so they stop until you resume them:")
	}
	for _, pause := range status.Pauses {
		fmt.Fprintln(dockerCLI.Out(), progress.Wrap("- "+daemon.Printable(pause), "  "))
	}

	if yes {
		return nil
	}
	return volume.Confirm(ctx, dockerCLI, "All tokens, sessions and console passwords stop working, and all data is\n"+
		"uploaded to new backup repositories. Replace all keys?")
}

// printNewKeys prints what the user has to store outside the swarm.
func printNewKeys(ctx context.Context, dockerCLI command.Cli) error {
	out := dockerCLI.Out()
	unlock, err := dockerCLI.Client().SwarmGetUnlockKey(ctx)
	if err != nil {
		return err
	}
	if unlock.Key != "" {
		fmt.Fprintf(out, "\nKeep the new unlock key outside the swarm:\n    %s\n", unlock.Key)
	}

	var places []cluster.BackupPlaceSpec
	_, err = daemon.GetJSON(ctx, dockerCLI, shoalapi.PathPlaces, &places)
	if err != nil {
		return err
	}

	for _, p := range places {
		if p.Retired {
			fmt.Fprintf(out, "\nEarlier backups stay readable, also with the stolen password:\n"+
				"    shoal backup ls %s\n", p.Name)
			continue
		}

		var answer shoalapi.PlacePassword
		path := shoalapi.PathPlacePassword.For(p.Name)
		if err := daemon.SendJSON(ctx, dockerCLI, http.MethodPost, path, nil, &answer); err != nil {
			return err
		}
		fmt.Fprintf(out, "\nBackup repository %s is new. Keep these outside the swarm:\n"+
			"    Address:  %s\n    Password: %s\n", p.Name, p.Address, answer.Password)
	}

	fmt.Fprintln(out)
	return nil
}

// waitForRotation waits until no node trusts the old CA, and each new backup has succeeded or failed.
func waitForRotation(
	ctx context.Context, dockerCLI command.Cli, timeout time.Duration,
) (status shoalapi.KeyRotationStatus, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("the rotation is not finished after %s", timeout))
	defer cancel()

	var shown string
	err = daemon.Poll(ctx, time.Second, func() (bool, error) {
		var err error
		status, err = fetchRotation(ctx, dockerCLI)
		awaited := text.ListSome(status.Waiting, 2)
		switch {
		case ctx.Err() != nil:
			return false, ctx.Err()
		case err != nil: // the managers reconnect to each other at the end
			awaited = "the manager: " + daemon.WithoutPreamble(err).Error()
		case status.BeganAt.IsZero():
			return false, errors.New("meanwhile a node was removed, or another command has finished the rotation")
		case len(status.Waiting) == 0:
			return true, nil
		}

		if awaited != shown {
			fmt.Fprintln(dockerCLI.Out(), progress.Wrap("Waiting for "+daemon.Printable(awaited), "  "))
			shown = awaited
		}
		return false, nil
	})
	return status, err
}
