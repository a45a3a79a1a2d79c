package machines

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/timespec"
)

// upgradeRun holds the options and state of one `shoal upgrade`.
type upgradeRun struct {
	cli       command.Cli
	from      string
	to        string
	timeout   time.Duration
	downgrade bool
	dryRun    bool

	source    *source
	download  *download // fills source, with --to
	swarm     *swarmView
	unlockKey string
}

func newUpgradeCommand(dockerCLI command.Cli) *cobra.Command {
	u := &upgradeRun{cli: dockerCLI}
	cmd := &cobra.Command{
		Use:   "upgrade [OPTIONS] [NODE...]",
		Short: "Upgrade Shoal on the swarm's nodes",
		Long: `Upgrade all nodes, or the named nodes, to this client's version or to the
version given by --to or --from. Shoal upgrades one node at a time, workers
first and the leader last. Containers keep running. The files are sent through
the manager, so you do not need SSH access to the nodes.

Every node must run ` + cluster.PreviousRelease + ` or later. Before the first manager, the command
waits for deploys that are under way.

If the new version fails to start on a node, the node returns to its previous
version and the upgrade stops. Run the command again to continue.`,
		RunE:                  func(cmd *cobra.Command, args []string) error { return u.run(cmd.Context(), args) },
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}

	f := cmd.Flags()
	f.StringVar(&u.from, "from", "", fromUsage)
	f.StringVar(&u.to, "to", "", `Download this version, or "latest", and check its signature`)
	f.Var(timespec.NewFlag(&u.timeout, defaultStartTimeout), "timeout",
		"Maximum time to wait for each node to come back")
	f.BoolVar(&u.downgrade, "downgrade", false, "Allow going back to "+cluster.PreviousRelease)
	f.BoolVar(&u.dryRun, "dry-run", false, "List the nodes in order, without changing them")
	return cmd
}

func (u *upgradeRun) run(ctx context.Context, names []string) error {
	if err := checkTimeout(u.timeout); err != nil {
		return err
	}
	if u.to != "" && u.from != "" {
		return errors.New("conflicting options: --to downloads a release, and --from names one that you have")
	}
	defer func() { u.download.removeFiles() }()

	nodes, err := u.plan(ctx, names)
	if client.IsErrConnectionFailed(err) {
		return err // the client has its own advice for this
	}
	if err != nil {
		return new(progress).explain(ctx, err, nothingChanged)
	}

	out := u.cli.Out()
	if len(nodes) == 0 {
		fmt.Fprintf(out, "Nothing to upgrade: already at %s.\n", u.source.version)
		u.download.adviseOnClient(out)
		return nil
	}

	if err := volume.AnnounceOutages(ctx, u.cli, u.swarm.listOutages(nodes, false)); err != nil {
		return new(progress).explain(ctx, err, nothingChanged)
	}

	recheckTunnels := u.watchTunnels(ctx, nodes)
	p := progress{pending: nodeNames(nodes)}
	firstManager := slices.IndexFunc(nodes, isManager)
	for i, n := range nodes {
		if i == firstManager && !u.dryRun {
			if err := u.awaitRollouts(ctx); err != nil {
				return p.explain(ctx, err, runAgain)
			}
		}

		fmt.Fprintf(out, "[%d/%d] %s, %s: %s -> %s\n",
			i+1, len(nodes), nodeName(n), n.Spec.Role, nodeVersion(n), u.source.version)
		if u.dryRun {
			continue
		}

		err := withoutFailover(ctx, u.cli, n, u.nodeTimeout(), func() error { return u.upgradeNode(ctx, n) })
		if err != nil {
			return p.explain(ctx, errorOn(nodeName(n), err), runAgain)
		}

		p.advance()
		if err := setup.Poll(ctx, u.timeout, u.checkHealth); err != nil {
			return p.explain(ctx, err, runAgain)
		}
	}

	if !u.dryRun {
		fmt.Fprintf(out, "Upgraded %s to %s.\n", text.Count(len(nodes), "node"), u.source.version)
		defer u.download.adviseOnClient(out) // after the line about the tunnels
	}

	return recheckTunnels()
}

// plan returns the nodes to upgrade, in order, after the checks that need no change to any.
func (u *upgradeRun) plan(ctx context.Context, names []string) ([]swarm.Node, error) {
	if err := u.chooseRelease(ctx); err != nil {
		return nil, err
	}

	u.swarm = &swarmView{api: u.cli.Client()}
	nodes, err := u.swarm.selectNodes(ctx, names)
	if i := slices.IndexFunc(names, isVersion); i >= 0 && errdefs.IsNotFound(err) {
		return nil, fmt.Errorf("there is no node %s; for that release, write: --to %[1]s", names[i])
	}
	if err != nil {
		return nil, err
	}
	if err := checkVersions(u.swarm.nodes); err != nil {
		return nil, err
	}
	if u.to == latest {
		if err := checkLatest(u.source.version, u.swarm.nodes); err != nil {
			return nil, err
		}
	}

	nodes = upgradeOrder(nodes, u.source.version)
	for _, n := range nodes {
		if err := u.checkNode(n); err != nil {
			return nil, err
		}
	}

	if err := u.checkWayBack(ctx, nodes); err != nil {
		return nil, err
	}

	for _, n := range nodes {
		if err := u.provideArchive(ctx, n); err != nil {
			return nil, err
		}
	}

	return nodes, u.prepareSwarm(ctx)
}

// chooseRelease sets the source, by --to or --from.
func (u *upgradeRun) chooseRelease(ctx context.Context) (err error) {
	if u.to == "" {
		u.source, err = openSource(u.from, u.cli.Err())
		return err
	}

	u.download, err = startDownload(ctx, u.to)
	if err == nil {
		u.source = u.download.source
	}

	return err
}

// provideArchive makes sure that the source has a sound archive for a node. A dry run downloads none.
func (u *upgradeRun) provideArchive(ctx context.Context, n swarm.Node) error {
	arch := goArch(n.Description.Platform.Architecture)
	switch {
	case u.download == nil:
		_, err := u.source.read(arch, release.Archive)
		return errorOn(nodeName(n), err)
	case u.dryRun:
		return u.download.checkOffered(arch)
	}

	return u.download.fetchArchive(ctx, arch, u.cli.Out())
}

// prepareSwarm checks the swarm's health and, unless this is a dry run, clears the way for the installers.
func (u *upgradeRun) prepareSwarm(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	if err := setup.Poll(ctx, settleTimeout, u.checkHealth); err != nil || u.dryRun {
		return err
	}
	if err := removeOldInstallers(ctx, u.swarm); err != nil {
		return err
	}

	key, err := u.swarm.api.SwarmGetUnlockKey(ctx)
	u.unlockKey = key.Key
	return err
}

// upgradeOrder returns the nodes that lack version, in the order of [restartOrder].
func upgradeOrder(nodes []swarm.Node, version string) []swarm.Node {
	return slices.DeleteFunc(restartOrder(nodes, ""), func(n swarm.Node) bool { return nodeVersion(n) == version })
}

func (u *upgradeRun) checkNode(n swarm.Node) error {
	if isDowngrade(nodeVersion(n), u.source.version) && !u.downgrade {
		return downgradeError(nodeName(n), nodeVersion(n), u.source.version)
	}
	if !isReady(n) {
		return fmt.Errorf("node %s is %s\nStart it, name only other nodes, or run: shoal node retire %[1]s",
			nodeName(n), n.Status.State)
	}

	return nil
}

func (u *upgradeRun) checkHealth(ctx context.Context) error { return checkHealth(ctx, u.cli) }

// checkHealth returns nil if `swarm health` is ok, apart from broken tunnels, which make no restart less safe.
func checkHealth(ctx context.Context, cli command.Cli) error {
	ctx, _ = daemon.RecordStale(ctx) // the error says more than that warning
	var health shoalapi.SwarmHealth
	if _, err := daemon.GetJSON(ctx, cli, shoalapi.PathSwarmHealth, &health); err != nil {
		return err
	}
	if health.Status != shoalapi.StatusOK && len(health.Reasons) > health.BrokenTunnels {
		return fmt.Errorf("the swarm is not healthy: %s; see: shoal swarm health", strings.Join(health.Reasons, "; "))
	}

	return nil
}

// nodeTimeout returns how long one node may take, including its return to the previous version.
func (u *upgradeRun) nodeTimeout() time.Duration { return setup.InstallTimeout + 2*u.timeout }

func (u *upgradeRun) upgradeNode(ctx context.Context, n swarm.Node) error {
	ctx, cancel := context.WithTimeout(ctx, u.nodeTimeout())
	defer cancel()

	in, err := newInstaller(u.swarm, n)
	if err != nil {
		return err
	}
	defer in.close(ctx)

	r := setup.Request{Version: u.source.version, Timeout: u.timeout, AwaitConfirmation: !isManager(n)}
	if isManager(n) {
		r.UnlockKey = u.unlockKey
	}

	if err := in.install(ctx, u.source, r); err != nil {
		return err
	}

	in.printWarnings(ctx, u.cli.Err())
	return setup.Poll(ctx, u.timeout, func(ctx context.Context) error { return in.checkNode(ctx, r.Version) })
}
