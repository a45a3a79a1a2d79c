package machines

import (
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/internal/lib/timespec"
)

type setupOptions struct {
	from        string
	zone        string
	timeout     time.Duration
	downgrade   bool
	force       bool
	serve       bool
	inContainer bool
	selinux     string
}

func newSetupCommand(dockerCLI command.Cli) *cobra.Command {
	var o setupOptions
	cmd := &cobra.Command{
		Use:   "setup [OPTIONS]",
		Short: "Install or upgrade Shoal on this machine",
		Long: `Check this machine, install Shoal and its dependencies, and start the daemon.
'shoal up' does the same over SSH.

Run the command as root. If you use sudo, your user gets access to the daemon.
If a new version fails to start, Shoal restores the previous version.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.selinux != "" {
				return runSELinux(cmd.Context(), o.selinux)
			}

			return runSetup(cmd.Context(), dockerCLI, o)
		},
		DisableFlagsInUseLine: true,
	}

	f := cmd.Flags()
	f.StringVar(&o.from, "from", "", fromUsage)
	f.StringVar(&o.zone, "zone", "", `Value of the engine label "zone"`)
	f.Var(timespec.NewFlag(&o.timeout, defaultStartTimeout), "timeout", "Maximum time to wait for the daemon to start")
	f.BoolVar(&o.force, "force", false, "Install even if checks fail or this version is already running")
	f.BoolVar(&o.downgrade, "downgrade", false, "Allow a version older than the running version")
	f.StringVar(&o.selinux, "selinux", "", `Only "load" or "remove" the SELinux labels of Shoal's files`)

	// `up` and `upgrade` use these.
	f.BoolVar(&o.serve, "serve", false, "Serve a client on standard input and output")
	f.BoolVar(&o.inContainer, "in-container", false, "With --serve, work on the container's host")
	f.Lookup("serve").Hidden = true
	f.Lookup("in-container").Hidden = true
	return cmd
}
