package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// settingFlags lists the flags of `volume update`. Each is named after its label, and the daemon parses its value.
var settingFlags = []struct{ label, usage string }{
	{cluster.LabelCopies, "Keep a volume replica on this `number` of other nodes"},
	{cluster.LabelEvery, "The `duration` between refreshes of the replicas (default 5m)"},
	{cluster.LabelFreeze, "Maximum `duration` for which containers are paused to take a consistent copy (default 2s)"},
	{cluster.LabelRecoverAfter,
		"Fail over to a replica once the primary node has been down for this `duration` (default never)"},
	{cluster.LabelCheckpoint, "Take a checkpoint before each release, and keep the oldest for this `duration`"},
	{cluster.LabelBackup,
		"Back up to this `repository`, or none. You can append a cron schedule in UTC (default 0 2 * * *)"},
	{cluster.LabelKeep, "Retention: keep one backup for each of these `periods`, such as 7d,4w,12m (default all)"},
	{cluster.LabelBefore, "Run this shell `command` in the task before each backup"},
	{cluster.LabelBeforeIn, "The `service` that runs --before, if several services use the volume"},
	{cluster.LabelLive, "Back up the live files instead of a consistent copy"},
}

func flagName(label string) string { return strings.TrimPrefix(label, "shoal.") }

// addSettingFlags adds [settingFlags] to `volume update`, which Docker has only for CSI volumes.
func addSettingFlags(update *cobra.Command, dockerCLI command.Cli) {
	update.Short = "Change a volume's replication and backup settings"
	update.Long = update.Short + `.

Each option is also a label, such as shoal.copies=1, for the volume in a Compose
file or a service's --mount. On "volume create" such a label has no effect.

Use --recover-after with care. To keep two nodes from writing at once, the
volume's containers freeze when their node has not reached a majority of the
managers for 30 seconds, even if nothing else is wrong with the node.`
	update.Use = "update [OPTIONS] VOLUME"
	update.Args = cli.ExactArgs(1)
	for _, s := range settingFlags {
		if s.label == cluster.LabelLive {
			update.Flags().Bool(flagName(s.label), false, s.usage)
		} else {
			update.Flags().String(flagName(s.label), "", s.usage)
		}
	}

	updateCSI := update.RunE
	update.RunE = func(cmd *cobra.Command, args []string) error {
		req := cluster.VolumeRequest{Volume: args[0], Settings: map[string]string{}}
		for _, s := range settingFlags {
			if f := cmd.Flags().Lookup(flagName(s.label)); f.Changed {
				req.Settings[s.label] = f.Value.String()
			}
		}

		switch csi := cmd.Flags().Changed("availability"); {
		case csi && len(req.Settings) > 0:
			return errors.New("--availability is for CSI volumes and cannot be combined with other options")
		case csi:
			return updateCSI(cmd, args)
		case len(req.Settings) == 0:
			return errors.New("nothing to update: give an option such as --copies 1")
		}

		return postAndEcho(cmd.Context(), dockerCLI, shoalapi.PathVolumeUpdate, req)
	}
}

// postAndEcho sends a request and prints the volume's name, as Docker's commands do.
func postAndEcho(ctx context.Context, dockerCLI command.Cli, path string, req cluster.VolumeRequest) error {
	if _, err := post(ctx, dockerCLI, path, req); err != nil {
		return err
	}

	fmt.Fprintln(dockerCLI.Out(), req.Volume)
	return nil
}

func newAdoptCommand(dockerCLI command.Cli) *cobra.Command {
	var req cluster.VolumeRequest
	cmd := &cobra.Command{
		Use:   "adopt [OPTIONS] NODE VOLUME",
		Short: "Register a volume whose data you copied to a node yourself",
		Long: `Register a volume whose data you copied to a node yourself. The next task that
mounts a volume with this name, and has no data yet, starts on that node.

If the swarm's volume of this name is lost, or could not move to that node, its
tasks go on with your data. The former node keeps its data as VOLUME@NUMBER.`,
		Args: cli.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Node, req.Volume = args[0], args[1]
			return runAdopt(cmd.Context(), dockerCLI, req)
		},
	}
	cmd.Flags().StringSliceVar(&req.Slots, "slot", nil, "Assign the volume to this service `replica`, such as db.2")
	return cmd
}

func runAdopt(ctx context.Context, dockerCLI command.Cli, req cluster.VolumeRequest) error {
	known, err := fetchVolumes(ctx, dockerCLI, "")
	if err != nil {
		return err
	}

	api, err := daemon.NewClient(dockerCLI.Client(), shoalapi.HeaderNode, req.Node)
	if err != nil {
		return err
	}
	defer api.Close()

	if _, err := api.VolumeInspect(ctx, req.Volume, client.VolumeInspectOptions{}); err != nil {
		return fmt.Errorf("looking for volume %s on node %s: %w", req.Volume, req.Node, err)
	}

	moveID, err := post(ctx, dockerCLI, shoalapi.PathVolumeAdopt, req)
	if err != nil {
		return err
	}
	if moveID != "" {
		return watchMove(ctx, dockerCLI, moveID)
	}

	fmt.Fprintln(dockerCLI.Out(), req.Volume)
	for _, v := range known {
		if v.Name == req.Volume && len(v.UsedBy) > 0 && len(req.Slots) == 0 {
			fmt.Fprintf(dockerCLI.Err(), "%s keeps to its data on %s until you run: shoal volume forget %s\n",
				v.UsedBy[0], v.Home, v.ID)
		}
	}

	return nil
}

func newForgetCommand(dockerCLI command.Cli) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "forget [OPTIONS] VOLUME",
		Short: "Let tasks start without a volume's data",
		Long: `Let tasks start on any node without a volume's data. The files stay on the
volume's node, and you can register them again with "volume adopt". You can no
longer recover the volume from its replicas.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := fetchUnambiguous(cmd.Context(), dockerCLI, args[0])
			if err != nil {
				return err
			}

			if !yes {
				all, _ := fetchVolumes(cmd.Context(), dockerCLI, "") // it only words the question
				question := describeForgetting(v, all)
				if len(v.Copies) > 0 {
					question += "\nIts replicas can no longer be recovered."
				}
				if err := Confirm(cmd.Context(), dockerCLI, question+" Go on?"); err != nil {
					return err
				}
			}

			req := cluster.VolumeRequest{Volume: args[0]}
			return postAndEcho(cmd.Context(), dockerCLI, shoalapi.PathVolumeForget, req)
		},
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "Do not ask for confirmation")
	return cmd
}

// describeForgetting says what the volume's tasks get instead. A machine that has joined again has its old hostname.
func describeForgetting(v *cluster.VolumeStatus, all []cluster.VolumeStatus) string {
	for _, other := range all {
		if other.Name == v.Name && other.ID != v.ID && other.Home == v.Home && v.Lost && !other.Lost {
			return fmt.Sprintf("Tasks will go on with the data of %s that was adopted on %s.", v.Name, other.Home)
		}
	}
	return fmt.Sprintf("Tasks will start without the data of %s on %s.", v.Name, v.Home)
}

// fetchUnambiguous is like [fetchVolume], but does not take a name of several volumes to mean the one in use.
func fetchUnambiguous(ctx context.Context, dockerCLI command.Cli, ref string) (*cluster.VolumeStatus, error) {
	all, err := fetchVolumes(ctx, dockerCLI, "")
	if err != nil {
		return nil, err
	}

	var refs []string
	for _, v := range all {
		if v.Name == ref {
			refs = append(refs, v.Ref)
		}
	}

	if len(refs) > 1 {
		return nil, fmt.Errorf("volume %s is on %d nodes: name one of %s", ref, len(refs), strings.Join(refs, ", "))
	}
	return fetchVolume(ctx, dockerCLI, ref)
}

// CheckVacated returns an error if the node is still the home of volumes, or has what is left of lost ones. A drain
// moves only data that tasks need.
func CheckVacated(ctx context.Context, dockerCLI command.Cli, nodeID string) error {
	all, err := fetchTracked(ctx, dockerCLI)
	if err != nil {
		return err
	}
	return checkHoldsNoData(all, nodeID)
}

func checkHoldsNoData(all []cluster.VolumeStatus, nodeID string) error {
	var own, copies []string
	isHere := func(c cluster.CopyStatus) bool { return c.NodeID == nodeID && !c.At.IsZero() }
	for _, v := range all {
		switch {
		case v.HomeID == nodeID:
			own = append(own, v.Ref)
		case v.Lost && slices.ContainsFunc(v.Copies, isHere):
			copies = append(copies, v.Ref)
		}
	}

	const force = "or add --force to leave it behind"
	switch {
	case len(copies) > 0:
		return fmt.Errorf("it has a replica of %s, whose primary node is lost\nrun 'shoal volume recover %s', %s",
			strings.Join(copies, ", "), copies[0], force)
	case len(own) > 0:
		return fmt.Errorf("it still has the data of %s\nrun 'shoal volume move %s NODE', %s",
			strings.Join(own, ", "), own[0], force)
	}

	return nil
}
