package machines

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/lib/teardown"
	"shoal.dev/shoal/internal/lib/text"
)

func runUninstall(cmd *cobra.Command, streams command.Streams, o uninstallOptions) error {
	// Naming a daemon suggests another machine, and only this one can be uninstalled.
	for _, name := range []string{"host", "context"} {
		if f := cmd.Root().Flags().Lookup(name); f != nil && f.Changed {
			return fmt.Errorf("shoal uninstall takes no --%s: run it on the machine itself", name)
		}
	}
	if os.Geteuid() != 0 {
		return errors.New("shoal uninstall needs root: run it with sudo")
	}

	ctx := cmd.Context()
	m := setup.ThisMachine(nil)
	if err := m.Lock(ctx, rand.Text()); err != nil {
		return err
	}

	removal, err := m.PlanRemoval(ctx)
	if err != nil {
		return err
	}
	if o.purge && !removal.CanPurge() {
		return fmt.Errorf("shoald is gone, so nothing knows what is mounted in %s:\n"+
			"after a reboot, delete that and /etc/shoal yourself", removal.DataRoot)
	}
	if err := approveRemoval(ctx, streams, removal.Survey, o); err != nil {
		return fmt.Errorf("%w\n%s", err, nothingChanged)
	}

	hadDaemon := m.HasDaemon()
	signal.Notify(make(chan os.Signal, 1), unix.SIGHUP, unix.SIGPIPE) // outlive a lost connection
	if err := removal.Run(ctx, o.purge, streams.Out()); err != nil {
		if ctx.Err() != nil {
			err = errors.New("interrupted")
		}

		return fmt.Errorf("%w\n%s", err, runAgain)
	}

	if _, err := os.Stat(removal.DataRoot); err == nil && !o.purge {
		fmt.Fprintf(streams.Out(), "%s and /etc/shoal stay, for a later installation.\n", removal.DataRoot)
	}

	if !hadDaemon {
		fmt.Fprintln(streams.Out(), "This machine has no daemon. To uninstall a node, run the command there.")
		return nil
	}

	fmt.Fprintln(streams.Out(), "Shoal is uninstalled.")
	return nil
}

// approveRemoval returns nil if other machines do not depend on this one, and the user agrees to lose the data.
func approveRemoval(ctx context.Context, streams command.Streams, s teardown.Survey, o uninstallOptions) error {
	switch {
	case s.InContainer:
		return teardown.ErrInContainer
	case o.force:
	case s.Membership == teardown.Shared:
		return fmt.Errorf("this machine is in a swarm with others, which may need its vote and its data.\n"+
			"On another manager, run: shoal node retire %s\nOr add --force to uninstall all the same", s.NodeID)
	case s.Membership == teardown.Unknown:
		return errors.New("this machine's record of its swarm is unreadable, so others may need it.\n" +
			"Take it out with shoal node retire, or add --force")
	}

	if !o.purge {
		return nil
	}

	describePurge(streams.Out(), s)
	if o.yes {
		return nil
	}
	if !streams.In().IsTerminal() {
		return errors.New("--purge asks first, and there is no terminal: add --yes")
	}

	return prompt.Confirm(ctx, streams, "This cannot be undone. Continue?", "not confirmed")
}

// describePurge lists what a purge deletes, and the volumes whose files it leaves.
func describePurge(out io.Writer, s teardown.Survey) {
	if s.KeptBecause != "" {
		fmt.Fprintf(out, "This deletes daemon.json, but not the data in %s.\n", s.DataRoot)
		return
	}

	fmt.Fprintf(out, "This deletes daemon.json and %s, with all containers and images.\n", s.DataRoot)
	if s.NodeID != "" && s.Membership == teardown.Alone {
		fmt.Fprintln(out, "The swarm ends with it: its services, secrets and backup passwords are lost.")
	}

	var deleted, kept []string
	for _, v := range s.Volumes {
		if v.Elsewhere {
			kept = append(kept, printable(v.Name))
		} else {
			deleted = append(deleted, printable(v.Name))
		}
	}

	if len(deleted) > 0 {
		fmt.Fprintf(out, "It deletes %s:\n  %s\n", text.Count(len(deleted), "volume"), strings.Join(deleted, "\n  "))
	}
	if len(s.Copies) > 0 {
		fmt.Fprintf(out,
			"It deletes its replicas of %s, which are the last data if their node is lost:\n  %s\nFor their names, "+
				"run on a manager: shoal volume ls --swarm --format '{{.ID}} {{.Name}}'\n",
			text.Count(len(s.Copies), "volume"), strings.Join(s.Copies, "\n  "))
	}
	if len(kept) > 0 {
		fmt.Fprintf(out, "It keeps the files of %s behind a mount or a link:\n  %s\n",
			text.Count(len(kept), "volume"), strings.Join(kept, "\n  "))
	}
}

// runSELinux is `shoal setup --selinux`. The packages' scripts call it while a setup may hold the machine's lock.
func runSELinux(ctx context.Context, action string) error {
	switch {
	case action != "load" && action != "remove":
		return fmt.Errorf(`--selinux %q: give "load" or "remove"`, action)
	case os.Geteuid() != 0:
		return errors.New("shoal setup needs root: run it with sudo")
	case action == "load":
		return setup.ThisMachine(nil).LoadPolicyModule(ctx)
	}

	return setup.ThisMachine(nil).RemovePolicyModule(ctx)
}
