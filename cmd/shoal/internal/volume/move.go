package volume

import (
	"cmp"
	"context"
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
	cmd := &cobra.Command{
		Use:   "move [OPTIONS] VOLUME NODE",
		Short: "Move a volume's data and its tasks to another node",
		Long: `Move a volume's data and its tasks to another node, along with the other
volumes of these tasks. The data is copied while the tasks run; they stop only
for the last changes. If anything fails, they go on where they were.

If several nodes have a volume of that name, write HOME:VOLUME.`,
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

			req := cluster.VolumeRequest{Volume: args[0], Node: args[1]}
			return runMove(cmd.Context(), dockerCLI, shoalapi.PathVolumeMove, req, detach)
		},
	}
	cmd.Flags().BoolVarP(&detach, "detach", "d", false, detachUsage)
	cmd.Flags().BoolVar(&cancel, "cancel", false, "Cancel the volume's move; takes no NODE")
	return cmd
}

func newRecoverCommand(dockerCLI command.Cli) *cobra.Command {
	var detach, yes, force bool
	var from string
	cmd := &cobra.Command{
		Use:   "recover [OPTIONS] VOLUME",
		Short: "Go on with a copy of a volume whose node is lost",
		Long: `Go on with the newest copy of a volume whose node is lost, and with that node's
copies of its tasks' other volumes. Writes since the copy are missing. If the
lost node returns, it stops its tasks and keeps its data as VOLUME@NUMBER.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := fetchVolume(cmd.Context(), dockerCLI, args[0])
			if err != nil {
				return err
			}

			source, err := chooseCopy(v, from)
			if err != nil {
				return err
			}
			if obstacle := findObstacle(source, force); obstacle != "" {
				return fmt.Errorf("volume %s cannot go to %s:\n%s", v.Name, source.Node, obstacle)
			}

			fmt.Fprintf(dockerCLI.Out(), "%s has a copy of %s (%s).\n",
				source.Node, source.At.Local().Format(time.DateTime), formatAge(source.At, time.Now()))
			if !yes {
				if err := confirm(dockerCLI, recoveryQuestion(v)); err != nil {
					return err
				}
			}

			req := cluster.VolumeRequest{Volume: v.Ref, Node: source.NodeID, Force: force}
			if err := runMove(cmd.Context(), dockerCLI, shoalapi.PathVolumeRecover, req, detach); err != nil {
				return err
			}

			warnOfWhatIsLeft(cmd.Context(), dockerCLI, v)
			return nil
		},
	}
	cmd.Flags().BoolVarP(&detach, "detach", "d", false, detachUsage)
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "Do not ask for confirmation")
	cmd.Flags().BoolVarP(&force, "force", "f", false, "Go on even if the volumes of a task do not fit together")
	cmd.Flags().StringVar(&from, "from", "", "Use the copy on this node")
	return cmd
}

// chooseCopy returns the newest usable copy of a lost volume, or the one on the node from.
func chooseCopy(v *cluster.VolumeStatus, from string) (cluster.CopyStatus, error) {
	if !v.Lost {
		return cluster.CopyStatus{}, fmt.Errorf(
			"volume %s is not lost: %s is up. To change nodes: shoal volume move %s NODE",
			v.Name, v.Home, v.Ref)
	}

	for _, c := range v.Copies {
		if !c.Down && !c.At.IsZero() && slices.Contains([]string{"", c.Node, c.NodeID}, from) {
			return c, nil
		}
	}

	copies := formatCopies(v.Copies, time.Now())
	if from != "" {
		return cluster.CopyStatus{}, fmt.Errorf("%s has no usable copy of volume %s (copies: %s)", from, v.Name, copies)
	}

	wayOut := "start empty: shoal volume forget"
	if v.Backup.ID != "" {
		wayOut = "use a backup: shoal volume restore --to NODE"
	}
	return cluster.CopyStatus{}, fmt.Errorf("volume %s has no usable copy (copies: %s). Bring back %s, or %s %s",
		v.Name, copies, v.Home, wayOut, v.Ref)
}

// findObstacle returns why the managers would refuse to recover from the copy, or "".
func findObstacle(c cluster.CopyStatus, force bool) string {
	if force {
		return c.Refusal
	}
	return cmp.Or(c.Refusal, c.Mismatch)
}

// warnOfWhatIsLeft names the lost volumes that keep the tasks of a recovered one waiting.
func warnOfWhatIsLeft(ctx context.Context, dockerCLI command.Cli, recovered *cluster.VolumeStatus) {
	all, _ := fetchVolumes(ctx, dockerCLI, "") // the recovery stands without this
	for _, v := range all {
		i := slices.IndexFunc(v.UsedBy, func(slot string) bool { return slices.Contains(recovered.UsedBy, slot) })
		for _, p := range v.Problems {
			if i >= 0 && p.Kind == cluster.VolumeLost {
				fmt.Fprintf(dockerCLI.Err(), "WARNING: %s still waits:\n%s\n", v.UsedBy[i], daemon.Printable(p.Text))
			}
		}
	}
}

func recoveryQuestion(v *cluster.VolumeStatus) string {
	if !v.MayWrite {
		return "Later writes will be missing. Go on?"
	}
	return fmt.Sprintf("Later writes will be missing. If %[1]s still runs, two nodes take writes.\n"+
		"Is %[1]s switched off?", v.Home)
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
		return true, fmt.Errorf("move %s is no longer on record: see shoal volume ls --swarm", w.id)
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
		return true, nil
	case isThis(first.LastMove):
		fmt.Fprintf(w.cli.Out(), "The data of %s is on %s now.\n", names, first.LastMove.Node)
		return true, nil
	case describeStep(names, first) != w.line:
		w.line, w.printedAt = describeStep(names, first), time.Now()
		fmt.Fprintln(w.cli.Out(), w.line)
	case time.Since(w.printedAt) > progressInterval:
		w.printReceived(ctx, volumes)
	}

	return false, nil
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
		return fmt.Sprintf("Preparing the copy of %s on %s.", names, m.Node)
	case m.Source == cluster.SourceBackup && m.Step == cluster.StepCopying:
		return fmt.Sprintf("Fetching the backup to %s.", m.Node)
	case m.Source == cluster.SourceBackup:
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
