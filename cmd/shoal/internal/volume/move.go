package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	pollInterval     = 200 * time.Millisecond
	progressInterval = 5 * time.Second
	// outageTimeout is how long a command that waits puts up with errors, as during an election.
	outageTimeout = 30 * time.Second
	detachUsage   = "Exit immediately instead of waiting"
)

func newMoveCommand(dockerCLI command.Cli) *cobra.Command {
	var detach, cancel bool
	var allow []string
	cmd := &cobra.Command{
		Use:   "move [OPTIONS] VOLUME NODE",
		Short: "Move a volume's data and its tasks to another node",
		Long: `Move a volume's data and its tasks to another node, along with the other
volumes of these tasks. Shoal copies the data while the tasks run, and stops
the tasks only to copy the last changes. If the move fails, the tasks continue
on the old node. The volumes' checkpoints move along if they can.

If several nodes have a volume with that name, put the name of the volume's
primary node in front, as in node1:VOLUME.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if cancel {
				return cli.ExactArgs(1)(cmd, args)
			}
			return cli.ExactArgs(2)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if cancel {
				req := cluster.VolumeRequest{Volume: args[0]}
				return postAndEcho(cmd.Context(), dockerCLI, shoalapi.PathVolumeCancel, req)
			}

			for _, kind := range allow {
				if kind != shoalapi.AllowData {
					return fmt.Errorf("cannot allow %q: a move knows only --allow %s", kind, shoalapi.AllowData)
				}
			}

			req := cluster.VolumeRequest{Volume: args[0], Node: args[1], Allow: allow}
			return runMove(cmd.Context(), dockerCLI, shoalapi.PathVolumeMove, req, detach)
		},
	}
	cmd.Flags().BoolVarP(&detach, "detach", "d", false, detachUsage)
	cmd.Flags().BoolVar(&cancel, "cancel", false, "Cancel the volume's move (omit NODE)")
	cmd.Flags().StringSliceVar(&allow, "allow", nil, `With "data", let a protected stack lose checkpoints that cannot move`)
	return cmd
}

// runMove starts a move of any source and, unless detach is set, follows it to its end.
func runMove(ctx context.Context, dockerCLI command.Cli, path string, req cluster.VolumeRequest, detach bool) error {
	if detach {
		return postAndEcho(ctx, dockerCLI, path, req)
	}

	id, err := post(ctx, dockerCLI, path, req)
	if err != nil {
		return err
	}
	return watchMove(ctx, dockerCLI, id)
}

// watchMove prints the steps of a move until its end.
func watchMove(ctx context.Context, dockerCLI command.Cli, id string) error {
	w := &moveWatcher{cli: dockerCLI, id: id}
	return watchVolumes(ctx, dockerCLI, "", "move", func(all []cluster.VolumeStatus) (bool, error) {
		return w.report(ctx, all)
	})
}

// watchVolumes polls [fetchVolumes] until check reports that the work is done, and returns its error.
func watchVolumes(
	ctx context.Context,
	dockerCLI command.Cli,
	ref, work string,
	check func([]cluster.VolumeStatus) (done bool, err error),
) error {
	for lastResponse := time.Now(); ; {
		all, err := fetchVolumes(ctx, dockerCLI, ref)
		switch {
		case err == nil:
			lastResponse = time.Now()
			if done, err := check(all); done {
				return err
			}
		case ctx.Err() != nil, time.Since(lastResponse) > outageTimeout:
			fmt.Fprintln(dockerCLI.Err(), "The", work, "goes on: see shoal volume ls --swarm")
			return err
		}

		select {
		case <-ctx.Done():
		case <-time.After(pollInterval):
		}
	}
}

// errNotOnRecord means that a later move has taken the place of the watched one, or that its volumes are gone.
var errNotOnRecord = errors.New("no longer on record")

// moveWatcher prints the steps of one move.
type moveWatcher struct {
	cli       command.Cli
	id        string
	line      string // the last step that was printed
	printedAt time.Time
}

// report prints what is new about the move. Once that is done, the error is its failure.
func (w *moveWatcher) report(ctx context.Context, all []cluster.VolumeStatus) (done bool, err error) {
	isThis := func(m *cluster.MoveStatus) bool { return m != nil && m.ID == w.id }
	volumes := slices.DeleteFunc(all, func(v cluster.VolumeStatus) bool {
		return !isThis(v.Moving) && !isThis(v.LastMove)
	})
	if len(volumes) == 0 {
		return true, fmt.Errorf("move %s is %w: see shoal volume ls --swarm", w.id, errNotOnRecord)
	}

	var list []string
	for _, v := range volumes {
		list = append(list, v.Name)
	}

	names, first := strings.Join(list, ", "), volumes[0]
	switch {
	case isThis(first.LastMove) && first.LastMove.Err != "":
		return true, fmt.Errorf("the data of %s stays as it was on %s (%s)",
			names, first.Home, daemon.Printable(first.LastMove.Err))
	case isThis(first.LastMove) && first.LastMove.Source == cluster.SourceBackup:
		fmt.Fprintf(w.cli.Out(), "%s is restored on %s.\n", names, first.LastMove.Node)
		w.warnOfUnreadSettings(ctx, first)
		return true, nil
	case isThis(first.LastMove) && first.LastMove.Source == cluster.SourceTarget:
		fmt.Fprintf(w.cli.Out(), "The tasks of %s go on with the files on %s.\n", names, first.LastMove.Node)
		return true, nil
	case isThis(first.LastMove):
		fmt.Fprintf(w.cli.Out(), "The data of %s is on %s now.\n", names, first.LastMove.Node)
		w.warnOfLostCheckpoints(volumes)
		return true, nil
	case describeStep(names, first) != w.line:
		w.line, w.printedAt = describeStep(names, first), time.Now()
		fmt.Fprintln(w.cli.Out(), w.line)
	case time.Since(w.printedAt) > progressInterval:
		w.printReceived(ctx, volumes)
	}

	return false, nil
}

func (w *moveWatcher) warnOfLostCheckpoints(volumes []cluster.VolumeStatus) {
	for _, v := range volumes {
		if v.LastMove != nil && v.LastMove.LostCheckpoints > 0 {
			fmt.Fprintf(w.cli.Err(), "WARNING: %s has lost %s, which could not move along\n",
				v.Name, text.Count(v.LastMove.LostCheckpoints, "checkpoint"))
		}
	}
}

func (w *moveWatcher) warnOfUnreadSettings(ctx context.Context, v cluster.VolumeStatus) {
	for _, p := range fetchProgress(ctx, w.cli, v.HomeID, "") {
		if p.ID == v.ID && p.SettingsUnread {
			fmt.Fprintf(w.cli.Err(), "WARNING: the backup's labels and size limit could not be read, so the volume\n"+
				"may lack them. To see, run on %s: shoal volume inspect %s\n", v.Home, v.Name)
		}
	}
}

func (w *moveWatcher) printReceived(ctx context.Context, volumes []cluster.VolumeStatus) {
	var received int64
	for _, p := range fetchProgress(ctx, w.cli, volumes[0].Moving.To, "") {
		if slices.ContainsFunc(volumes, func(v cluster.VolumeStatus) bool { return v.ID == p.ID }) {
			received += p.Received
		}
	}

	w.printedAt = time.Now()
	if received > 0 {
		fmt.Fprintf(w.cli.Out(), "  %s so far\n", formatSize(received))
	}
}

func describeStep(names string, v cluster.VolumeStatus) string {
	m := v.Moving
	switch {
	case m.Source == cluster.SourceCopy && m.Step == cluster.StepLast && v.Settings.RecoverAfter > 0:
		return fmt.Sprintf("Waiting for the lease of %s to run out.", v.Home)
	case m.Source == cluster.SourceCopy:
		return fmt.Sprintf("Preparing the replica of %s on %s.", names, m.Node)
	case m.Source == cluster.SourceBackup && m.Step == cluster.StepCopying:
		return fmt.Sprintf("Fetching the backup to %s.", m.Node)
	case m.Source == cluster.SourceBackup, m.Source == cluster.SourceTarget:
		return "Putting it in place."
	case m.Step == cluster.StepCopying:
		return fmt.Sprintf("Copying %s to %s while tasks run.", names, m.Node)
	case m.Step == cluster.StepStopping && m.Pause > time.Second:
		return fmt.Sprintf("Stopping tasks. The last changes will take about %s.", m.Pause.Round(time.Second))
	case m.Step == cluster.StepStopping:
		return "Stopping tasks."
	}

	return "Copying the last changes."
}
