package volume

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newBackupCommand(dockerCLI command.Cli) *cobra.Command {
	var detach, test bool
	cmd := &cobra.Command{
		Use:   "backup [OPTIONS] VOLUME",
		Short: "Back up a volume now",
		Long: `Back up a volume now, to the backup repository that you have set with "volume
update --backup".`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			req := cluster.VolumeRequest{Volume: args[0], Test: test}
			if detach {
				return postAndEcho(cmd.Context(), dockerCLI, shoalapi.PathVolumeBackup, req)
			}
			return runBackup(cmd.Context(), dockerCLI, req)
		},
	}
	cmd.Flags().BoolVarP(&detach, "detach", "d", false, detachUsage)
	cmd.Flags().BoolVar(&test, "test", false, "Verify the backup by restoring it next to the volume and comparing")
	return cmd
}

func runBackup(ctx context.Context, dockerCLI command.Cli, req cluster.VolumeRequest) error {
	v, err := fetchVolume(ctx, dockerCLI, req.Volume)
	if err != nil {
		return err
	}
	if v.Backup.Paused {
		return fmt.Errorf("the backups of %s are paused: no service uses it, so its --before command cannot run. "+
			"To save it as it is: shoal volume update --before '' %s", v.Name, v.Ref)
	}

	var out shoalapi.BackupRequested
	if err := daemon.SendJSON(ctx, dockerCLI, http.MethodPost, shoalapi.PathVolumeBackup, req, &out); err != nil {
		return err
	}

	place := v.Backup.Place
	fmt.Fprintf(dockerCLI.Out(), "Backing up %s from %s to %s.\n", v.Name, v.Home, place)
	return watchVolumes(ctx, dockerCLI, v.ID, "backup", func(all []cluster.VolumeStatus) (bool, error) {
		switch {
		case len(all) != 1 || all[0].Lost:
			return true, fmt.Errorf("volume %s is lost: see shoal volume ls --swarm", v.Name)
		case all[0].Backup.Place != place:
			return true, fmt.Errorf("volume %s is no longer backed up to %s", v.Name, place)
		case all[0].Backup.Answered < out.Request:
			return false, nil
		}

		return true, reportBackup(dockerCLI.Out(), all[0].Backup)
	})
}

func reportBackup(w io.Writer, s cluster.BackupState) error {
	id := daemon.Printable(s.ID)
	switch {
	case s.Saved.Err != "":
		return fmt.Errorf("no backup was made: %s", daemon.Printable(s.Saved.Err))
	case s.Tested.Err != "":
		return fmt.Errorf("backup %.8s failed its restore test: %s", id, daemon.Printable(s.Tested.Err))
	case s.Tested.At.Equal(s.Saved.At) && s.Needs > 0:
		fmt.Fprintf(w, "Backup %.8s is saved. It was %s,\nwhich its node's disk does not have.\n", id, describeRead(s))
	case s.Tested.At.Equal(s.Saved.At):
		fmt.Fprintf(w, "Backup %.8s is saved and has passed a restore test.\n", id)
	default:
		fmt.Fprintf(w, "Backup %.8s is saved.\n", id)
	}
	return nil
}

// describeRead describes a restore test that only read the backup, because the node had no room to restore it.
func describeRead(s cluster.BackupState) string {
	return "read, not restored: needs " + formatSize(s.Needs)
}

func printBackups(w io.Writer, all []cluster.Backup) {
	t := daemon.NewTable(w, 6, "ID", "TIME", "VOLUME", "USED BY", "SIZE")
	for _, b := range all {
		size := formatSize(b.Size)
		switch {
		case b.Incomplete:
			size = "incomplete"
		case b.Needs > b.Size+b.Size/5: // sparse files
			size += " (restoring needs up to " + formatSize(b.Needs) + ")"
		}

		fmt.Fprintf(t, "%.8s\t%s\t%s\t%s\t%s\n", b.ID, b.At.Local().Format(time.DateTime),
			daemon.Printable(b.Volume), daemon.Printable(cmp.Or(b.Slot, "-")), size)
	}
	_ = t.Flush() // w is a buffer
}

// printBackupStates adds a table of the volumes that have a backup place, if there are any.
func printBackupStates(w io.Writer, all []cluster.VolumeStatus, now time.Time) {
	t := daemon.NewTable(w, 6)
	heading := "\nVOLUME\tBACKUP\tLATEST\tRESTORE TESTED\n"
	for _, v := range all {
		if s := v.Settings.Backup; s.Place != "" {
			latest, tested := formatOutcome(v.Backup.Saved, now), formatOutcome(v.Backup.Tested, now)
			if v.Backup.Paused {
				latest += ", paused"
			}
			if v.Backup.Needs > 0 && v.Backup.Tested.Err == "" {
				tested = describeRead(v.Backup)
			}

			fmt.Fprintf(t, "%s%s\t%s %s\t%s\t%s\n", heading, v.Ref, s.Place, s.Schedule, latest, tested)
			heading = ""
		}
	}
	_ = t.Flush() // w is a buffer
}

func formatOutcome(o cluster.BackupOutcome, now time.Time) string {
	text := "never"
	if !o.At.IsZero() {
		text = FormatAge(o.At, now)
	}
	if o.Err != "" {
		text += ", failing"
	}
	return text
}
