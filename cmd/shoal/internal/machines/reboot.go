package machines

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/timespec"
	"shoal.dev/shoal/internal/monitor/status"
)

// askTimeout limits a question to a machine that may have lost its power.
const askTimeout = 15 * time.Second

// rebootRun holds the options and state of one `shoal node reboot`.
type rebootRun struct {
	cli                     command.Cli
	timeout                 time.Duration
	all, yes, force, dryRun bool

	swarm    *swarmView
	self     string // the ID of the node through which commands go
	isLocked bool   // managers need the unlock key
}

func newRebootCommand(dockerCLI command.Cli) *cobra.Command {
	r := &rebootRun{cli: dockerCLI}
	cmd := &cobra.Command{
		Use:   "reboot [OPTIONS] [NODE...]",
		Short: "Reboot machines, one at a time",
		Long: `Reboot the named machines, or all machines, starting with the workers. Before
each reboot, Shoal waits until the previous machine is back, the managers are
healthy, and the services have their tasks again. The command stops if a
machine does not come back.

Nodes are not drained first. Their tasks start on other nodes, except that a
task with a volume waits for the node that has its data. Shoal lists those
tasks first. Their volumes do not fail over, even with --recover-after.`,
		Example:               "  shoal node reboot --all",
		RunE:                  func(cmd *cobra.Command, args []string) error { return r.run(cmd.Context(), args) },
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}

	f := cmd.Flags()
	f.BoolVarP(&r.all, "all", "a", false, "Reboot every node")
	f.BoolVarP(&r.yes, "yes", "y", false, "Do not ask for confirmation")
	f.BoolVarP(&r.force, "force", "f", false, "Reboot a manager even if the swarm loses its quorum")
	f.BoolVar(&r.dryRun, "dry-run", false, "List the nodes in order, without rebooting them")
	f.Var(timespec.NewFlag(&r.timeout, 10*time.Minute), "timeout",
		"Maximum time to wait for each node and its tasks to come back")
	return cmd
}

func (r *rebootRun) run(ctx context.Context, names []string) error {
	if r.all == (len(names) > 0) {
		return errors.New("either name the nodes to reboot, or give --all")
	}
	if err := checkTimeout(r.timeout); err != nil {
		return err
	}

	nodes, err := r.plan(ctx, names)
	if client.IsErrConnectionFailed(err) {
		return err // the client has its own advice for this
	}
	if err != nil {
		return new(progress).explain(ctx, err, nothingChanged)
	}

	out := r.cli.Out()
	fmt.Fprintf(out, "To reboot, one at a time: %s\n", strings.Join(nodeNames(nodes), ", "))
	outages := r.swarm.listOutages(nodes, true)
	warnOfStandby(ctx, r.cli, outages)
	if err := volume.AnnounceOutages(ctx, r.cli, outages); err != nil || r.dryRun {
		return err
	}
	if !r.yes {
		if err := prompt.Confirm(ctx, r.cli, "Continue?", "nothing was rebooted: answer y, or give --yes"); err != nil {
			return err
		}
	}

	p := progress{pending: nodeNames(nodes)}
	for i, n := range nodes {
		fmt.Fprintf(out, "[%d/%d] %s, %s\n", i+1, len(nodes), nodeName(n), n.Spec.Role)
		if err := r.rebootNode(ctx, n); err != nil {
			next := "Look after " + nodeName(n) + "."
			if rest := p.pending[1:]; len(rest) > 0 {
				next += " Then go on with: shoal node reboot " + strings.Join(rest, " ")
			}
			return p.explain(ctx, errorOn(nodeName(n), err), next)
		}
		p.advance()
	}

	fmt.Fprintf(out, "Rebooted %s.\n", text.Count(len(nodes), "node"))
	return nil
}

// plan returns the nodes in their order, after the checks that need no change to any.
func (r *rebootRun) plan(ctx context.Context, names []string) ([]swarm.Node, error) {
	r.swarm = &swarmView{api: r.cli.Client()}
	nodes, err := r.swarm.selectNodes(ctx, names)
	if err != nil {
		return nil, err
	}

	asking, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	info, err := r.swarm.api.Info(asking, client.InfoOptions{})
	if err != nil {
		return nil, err
	}
	r.self = info.Info.Swarm.NodeID
	r.isLocked = cmp.Or(info.Info.Swarm.Cluster, &swarm.ClusterInfo{}).Spec.EncryptionConfig.AutoLockManagers

	for _, n := range nodes {
		if _, err := r.checkNode(ctx, n); err != nil {
			return nil, errorOn(nodeName(n), err)
		}
	}
	return restartOrder(nodes, r.self), nil // this client may run on that node, and end with it
}

// checkNode returns the ID of a node's boot if it may go down now.
func (r *rebootRun) checkNode(ctx context.Context, n swarm.Node) (bootID string, err error) {
	if !isReady(n) {
		return "", fmt.Errorf("it is %s\nStart it, or name only other nodes", n.Status.State)
	}

	if isManager(n) && !r.force {
		if count := len(r.swarm.managers()); count < 3 {
			return "", fmt.Errorf("with %s, the swarm has no majority while this one is away\n"+
				"Tasks on other nodes keep running. To accept that, add --force", text.Count(count, "manager"))
		}
		err := setup.Poll(ctx, settleTimeout, func(ctx context.Context) error { return checkHealth(ctx, r.cli) })
		if err != nil {
			return "", err
		}
	}

	var boot shoalapi.Boot
	err = r.call(ctx, n, http.MethodGet, shoalapi.PathBoot, &boot)
	if boot.Obstacle != "" {
		return "", errors.New(boot.Obstacle)
	}
	return boot.ID, err
}

// call sends a request to a node's own daemon.
func (r *rebootRun) call(ctx context.Context, n swarm.Node, method, path string, out any) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	header := http.Header{}
	header.Set(shoalapi.HeaderNode, n.ID)
	return daemon.SendJSON(ctx, daemon.WithHeader(r.cli, header), method, path, nil, out)
}

// rebootNode reboots a node, and waits until the swarm is as well as it was.
func (r *rebootRun) rebootNode(ctx context.Context, n swarm.Node) error {
	bootID, err := r.checkNode(ctx, n)
	if err != nil {
		return err
	}
	return withoutFailover(ctx, r.cli, n, r.timeout, func() error { return r.endBoot(ctx, n, bootID) })
}

// endBoot asks a node to reboot, and waits for the node and the tasks.
func (r *rebootRun) endBoot(ctx context.Context, n swarm.Node, bootID string) error {
	before, err := countTasks(ctx, r.swarm.api)
	if err != nil {
		return err
	}

	// The machine may go down before it answers, so only a refusal counts.
	err = r.call(ctx, n, http.MethodPost, shoalapi.PathReboot+"?boot="+url.QueryEscape(bootID), nil)
	if errdefs.IsConflict(err) || errdefs.IsPermissionDenied(err) {
		return err
	}
	if isManager(n) && r.isLocked {
		fmt.Fprintln(r.cli.Out(), "      it will be locked; run there: shoal swarm unlock")
	}

	began := time.Now()
	err = setup.Poll(ctx, r.timeout, func(ctx context.Context) error { return r.checkReturn(ctx, n, bootID) })
	if err != nil {
		return fmt.Errorf("it has not returned: %w", err)
	}
	fmt.Fprintf(r.cli.Out(), "      back after %s; waiting for the tasks\n", time.Since(began).Round(time.Second))
	return r.awaitTasks(ctx, before)
}

func (r *rebootRun) checkReturn(ctx context.Context, n swarm.Node, oldBootID string) error {
	var boot shoalapi.Boot
	if err := r.call(ctx, n, http.MethodGet, shoalapi.PathBoot, &boot); err != nil {
		return err
	}
	if boot.ID == oldBootID {
		return errors.New("it has not gone down")
	}
	return r.swarm.checkReady(ctx, n.ID)
}

// awaitTasks waits until the services have kept as many tasks as before for a monitor period. A node that has just
// returned may not have reported the loss of its tasks yet.
func (r *rebootRun) awaitTasks(ctx context.Context, before map[string]taskCount) error {
	lacked := time.Now()
	return setup.Poll(ctx, r.timeout+status.DefaultMonitorPeriod, func(ctx context.Context) error {
		after, err := countTasks(ctx, r.swarm.api)
		if losses := describeLosses(before, after); err == nil && len(losses) > 0 {
			err = errors.New(strings.Join(losses, "\n"))
		}

		if err != nil {
			lacked = time.Now()
		} else if time.Since(lacked) < status.DefaultMonitorPeriod {
			err = errors.New("the tasks keep ending; see: shoal service ls")
		}
		return err
	})
}
