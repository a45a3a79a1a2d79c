package upkeep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/timespec"
)

const (
	readmitPollInterval = 500 * time.Millisecond
	// maxReadmitTimeout bounds the time in which an old key of the node is worth anything.
	maxReadmitTimeout = time.Hour
)

const msgNotReadmitted = `node %s has not returned within %s.
Check that it is on and that all nodes run Shoal 0.5 or later. If its address
has changed, add --from; 'shoal alert ls' shows the address. A node that has
missed a CA rotation must leave the swarm and join again`

type readmitOptions struct {
	from    string
	timeout time.Duration
}

func newReadmitCommand(dockerCLI command.Cli) *cobra.Command {
	var o readmitOptions
	cmd := &cobra.Command{
		Use:   "readmit [OPTIONS] NODE",
		Short: "Let a worker with an expired certificate return",
		Long: `Give a new certificate to a worker whose certificate expired while it was off.
The worker keeps its ID, its labels and its volumes. Switch the worker on first.

The worker must prove that it has its old key, and must connect from its last
known address. The permission is valid once, while this command waits.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runReadmit(cmd.Context(), dockerCLI, args[0], o)
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}

	cmd.Flags().StringVar(&o.from, "from", "", "IP `address` that the worker connects from, if it has changed")
	cmd.Flags().Var(timespec.NewFlag(&o.timeout, 2*time.Minute), "timeout", "Maximum time to wait for the worker")
	return cmd
}

func runReadmit(ctx context.Context, dockerCLI command.Cli, ref string, o readmitOptions) error {
	from, err := netip.ParseAddr(o.from)
	if err != nil && o.from != "" {
		return fmt.Errorf("invalid --from %q: give one IP address", o.from)
	}
	if o.timeout <= 0 || o.timeout > maxReadmitTimeout {
		return fmt.Errorf("invalid --timeout %s: give a positive duration of up to 1h", o.timeout)
	}

	api := dockerCLI.Client()
	found, err := api.NodeInspect(ctx, ref, client.NodeInspectOptions{})
	if err != nil {
		return err
	}

	node := found.Node
	name := daemon.Printable(cmp.Or(node.Description.Hostname, node.ID))
	switch {
	case node.Status.State == swarm.NodeStateReady:
		fmt.Fprintf(dockerCLI.Out(), "Node %s is already connected.\n", name)
		return nil
	case node.Spec.Role != swarm.NodeRoleWorker:
		return fmt.Errorf("node %s is a manager, and renews its own certificate when it starts.\n"+
			"If it was promoted while it was off, first run: shoal node demote %[1]s", name)
	}

	now := daemon.ReadClock(ctx, api)()
	if node.Spec.Labels == nil {
		node.Spec.Labels = map[string]string{}
	}
	node.Spec.Labels[cluster.LabelReadmit] = cluster.Readmission{Until: now.Add(o.timeout), From: from}.String()
	_, err = api.NodeUpdate(ctx, node.ID, client.NodeUpdateOptions{Version: node.Version, Spec: node.Spec})
	if err != nil || dryrun.IsActive(dockerCLI) {
		return err
	}

	fmt.Fprintf(dockerCLI.Out(), "Waiting for %s to connect.\n", name)
	waitErr := awaitReady(ctx, api, node.ID, o.timeout)
	if err := withdrawReadmission(ctx, api, node.ID); err != nil {
		fmt.Fprintf(dockerCLI.Err(), "WARNING: the permission may stay valid until its timeout: %v\n", err)
	}
	if errors.Is(waitErr, context.DeadlineExceeded) {
		return fmt.Errorf(msgNotReadmitted, name, o.timeout)
	}
	if waitErr != nil {
		return waitErr
	}

	fmt.Fprintf(dockerCLI.Out(), "Node %s is back.\n", name)
	return nil
}

func awaitReady(ctx context.Context, api client.APIClient, nodeID string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	return daemon.Poll(ctx, readmitPollInterval, func() (bool, error) {
		found, err := api.NodeInspect(ctx, nodeID, client.NodeInspectOptions{})
		return found.Node.Status.State == swarm.NodeStateReady, err
	})
}

// withdrawReadmission removes a permission that the worker has not used, even after an interrupt.
func withdrawReadmission(ctx context.Context, api client.APIClient, nodeID string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), daemon.MaxSilence)
	defer cancel()

	found, err := api.NodeInspect(ctx, nodeID, client.NodeInspectOptions{})
	node := found.Node
	if err != nil || node.Spec.Labels[cluster.LabelReadmit] == "" {
		return err
	}

	delete(node.Spec.Labels, cluster.LabelReadmit)
	_, err = api.NodeUpdate(ctx, nodeID, client.NodeUpdateOptions{Version: node.Version, Spec: node.Spec})
	return err
}
