package stack

import (
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// addRestoreFlags adds the flags that [runRestore] reads, besides those of addAllowFlag and addWaitFlags.
func addRestoreFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringSlice("keep-volume", nil, "Keep today's data in a `volume` that has no earlier copy")
	f.StringSlice("empty-volume", nil, "Start a `volume` that has no earlier copy empty, and set its data aside")
	f.BoolP("yes", "y", false, "Do not ask for confirmation")
}

// runRestore takes a stack back to a restore point. It waits for that, unless the user says --wait=false.
func runRestore(cmd *cobra.Command, dockerCLI *dryrun.Cli, stack string, request shoalapi.StackRestore) error {
	flags := cmd.Flags()
	waits := isSet(flags, "wait") || !flags.Changed("wait")
	if waits && timeoutOf(flags) <= 0 {
		return errNoTimeout
	}

	allow, err := readAllowFlag(flags)
	if err != nil {
		return err
	}
	request.Keep, _ = flags.GetStringSlice("keep-volume")
	request.Empty, _ = flags.GetStringSlice("empty-volume")

	ctx, closeConnections := daemon.KeepConnections(cmd.Context(), dockerCLI.Client())
	defer closeConnections()

	opts := deploy.Options{
		Stack:          stack,
		Allow:          allow,
		Timeout:        timeoutOf(flags),
		IsTimeoutGiven: flags.Changed("timeout"),
		ShowsProgress:  true,
		Finish:         daemon.Finish,
		Ask:            askAboutLosses(dockerCLI),
	}
	submitted, err := deploy.Restore(ctx, dockerCLI, opts, request, func() error {
		if isSet(flags, "yes") || dockerCLI.InDryRun() {
			return nil
		}
		return volume.Confirm(ctx, dockerCLI, "Continue?")
	})
	if err != nil || dockerCLI.InDryRun() {
		return err
	}

	if !waits {
		submitted.Detach()
		return nil
	}
	if err := submitted.Wait(ctx); err != nil {
		return err
	}

	volume.WarnOfOutdatedBackups(ctx, dockerCLI)
	return nil
}
