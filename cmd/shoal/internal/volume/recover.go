package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newRecoverCommand(dockerCLI command.Cli) *cobra.Command {
	var detach, yes, force bool
	var from string
	cmd := &cobra.Command{
		Use:   "recover [OPTIONS] VOLUME",
		Short: "Fail over to a replica of a volume whose node is lost",
		Long: `Fail over to the newest replica of a volume whose primary node is lost. If the
volume's tasks use other volumes, those volumes fail over to the same node.
Data written since the replica was last refreshed is missing.

If the lost node comes back, it stops its tasks and keeps its old data as
VOLUME@NUMBER.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := fetchVolume(cmd.Context(), dockerCLI, args[0])
			if err != nil {
				return err
			}

			source, err := findSource(cmd.Context(), dockerCLI, v, from, force)
			if err != nil {
				return err
			}

			fmt.Fprintf(dockerCLI.Out(), "%s has a replica of %s (%s).\n",
				source.Node, source.At.Local().Format(time.DateTime), FormatAge(source.At, time.Now()))
			if earlier, found := v.EarlierPasswords.Find(source.At); found {
				warning := "WARNING: " + earlier.Describe("the replica") + "."
				progress.PrintAdvice(dockerCLI.Err(), daemon.Printable(warning))
			}
			if !yes {
				if err := Confirm(cmd.Context(), dockerCLI, recoveryQuestion(v)); err != nil {
					return err
				}
			}

			req := cluster.VolumeRequest{Volume: v.Ref, Node: source.NodeID, Force: force}
			err = runMove(cmd.Context(), dockerCLI, shoalapi.PathVolumeRecover, req, detach)
			if errors.Is(err, errNotOnRecord) {
				all, _ := fetchVolumes(cmd.Context(), dockerCLI, "") // otherwise err stands
				if home := findRecoveredHome(all, v); home != "" {
					fmt.Fprintf(dockerCLI.Out(), "The data of %s is on %s now.\n", v.Name, home)
					err = nil
				}
			}
			if err != nil {
				return err
			}

			warnOfWhatIsLeft(cmd.Context(), dockerCLI, v)
			return nil
		},
	}
	cmd.Flags().BoolVarP(&detach, "detach", "d", false, detachUsage)
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "Do not ask for confirmation")
	cmd.Flags().BoolVarP(&force, "force", "f", false,
		"Continue even if a task's volumes are not consistent with each other")
	cmd.Flags().StringVar(&from, "from", "", "Use the volume replica on this node")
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
		return cluster.CopyStatus{}, fmt.Errorf("%s has no usable replica of volume %s (replicas: %s)",
			from, v.Name, copies)
	}

	wayOut := "give it up: shoal volume forget"
	if v.Backup.ID != "" {
		wayOut = "use a backup: shoal volume restore --to NODE"
	}
	return cluster.CopyStatus{}, fmt.Errorf("volume %s has no usable replica (replicas: %s). Bring back %s, or %s %s",
		v.Name, copies, v.Home, wayOut, v.Ref)
}

// findSource returns the copy to recover from, or why the user need not be asked.
func findSource(
	ctx context.Context,
	dockerCLI command.Cli,
	v *cluster.VolumeStatus,
	from string,
	force bool,
) (cluster.CopyStatus, error) {
	source, err := chooseCopy(v, from)
	if err != nil {
		return source, err
	}
	if source.Refusal != "" || source.Mismatch != "" && !force {
		obstacle := cmp.Or(source.Refusal, source.Mismatch)
		return source, fmt.Errorf("volume %s cannot go to %s:\n%s", v.Name, source.Node, obstacle)
	}
	if from != "" {
		return source, nil
	}

	all, err := fetchVolumes(ctx, dockerCLI, "")
	if err != nil {
		return source, err
	}
	return source, checkCompanions(all, v, source)
}

// checkCompanions returns an error if the recovery would take another volume of the tasks along, and pass over a newer
// copy of that. The user has not seen that copy among those of v.
func checkCompanions(all []cluster.VolumeStatus, v *cluster.VolumeStatus, source cluster.CopyStatus) error {
	for _, other := range all {
		if !other.Lost || other.HomeID != v.HomeID || findSharedSlot(&other, v) == "" {
			continue
		}

		newest, _ := chooseCopy(&other, "")
		taken, err := chooseCopy(&other, source.NodeID)
		_, errOnNewest := chooseCopy(v, newest.NodeID)
		if err == nil && newest.At.After(taken.At) && errOnNewest != nil {
			now := time.Now()
			return fmt.Errorf("%s would go back to its data on %s (%s),\nalthough %s has a newer replica (%s).\n"+
				"Run 'shoal volume recover %s' to see your choices, or add --from %[2]s",
				other.Name, taken.Node, FormatAge(taken.At, now), newest.Node, FormatAge(newest.At, now), other.Ref)
		}
	}
	return nil
}

// findSharedSlot returns a slot that needs both volumes, or "".
func findSharedSlot(a, b *cluster.VolumeStatus) string {
	for _, slot := range a.UsedBy {
		if slices.Contains(b.UsedBy, slot) {
			return slot
		}
	}
	return ""
}

// findRecoveredHome returns the new home of a volume that was lost, or "". It may have moved on at once, to the other
// volumes of its task.
func findRecoveredHome(all []cluster.VolumeStatus, lost *cluster.VolumeStatus) string {
	for _, v := range all {
		if v.ID == lost.ID && v.Epoch > lost.Epoch && !v.Lost {
			return v.Home
		}
	}
	return ""
}

// warnOfWhatIsLeft names the lost volumes that keep the tasks of a recovered one waiting.
func warnOfWhatIsLeft(ctx context.Context, dockerCLI command.Cli, recovered *cluster.VolumeStatus) {
	all, _ := fetchVolumes(ctx, dockerCLI, "") // the recovery stands without this
	for _, v := range all {
		slot := findSharedSlot(&v, recovered)
		for _, p := range v.Problems {
			if slot != "" && p.Kind == cluster.VolumeLost {
				fmt.Fprintf(dockerCLI.Err(), "WARNING: %s still waits:\n%s\n", slot, daemon.Printable(p.Text))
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
