package machines

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/cmd/internal/retire"
	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/cloudinfo"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// vacateTimeout limits the wait for a drained node's tasks, and that for its images.
	vacateTimeout = 10 * time.Minute
	// forgetTimeout exceeds the five minutes for which AWS may keep a machine that it has been told to terminate.
	forgetTimeout = 7 * time.Minute
)

// manager returns a Cli that reaches the connected manager.
func (r *cloudRun) manager() command.Cli { return managerCli{r.progress(), r.swarm.api} }

// Connect implements [cloud.Swarm]. It logs in as the swarm's context does.
func (r *cloudRun) Connect(ctx context.Context, s cloud.Server) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	if url := newServerTarget(s).url(); url != r.connectedTo {
		dial, err := r.overSSH(url, sshOptions(r.keyFiles)...)
		if err != nil {
			return err
		}

		// The API client would try a dead server three times. Its connections share this login.
		conn, err := dial(ctx, "", "")
		if err != nil {
			return explainSSHError(err)
		}
		conn.Close()

		api, err := client.New(client.WithHost("tcp://"+s.Address), client.WithDialContext(dial), daemon.AsOwnClient())
		if err != nil {
			return err
		}
		r.swarm, r.connectedTo = &swarmView{api: api}, url
	}

	// A manager without a quorum still lists the nodes, from its own replica.
	result, err := r.swarm.api.NodeInspect(ctx, "self", client.NodeInspectOptions{})
	if err == nil {
		err = r.swarm.refresh(ctx)
	}

	isLeader := func(n swarm.Node) bool { return n.ManagerStatus != nil && n.ManagerStatus.Leader }
	switch {
	case client.IsErrConnectionFailed(err):
		return explainSSHError(err)
	case err != nil:
		return fmt.Errorf("%w: %w", cloud.ErrNotManaging, err)
	case !isManager(result.Node):
		return fmt.Errorf("%w: it is being demoted", cloud.ErrNotManaging)
	case !slices.ContainsFunc(r.swarm.nodes, isLeader):
		return fmt.Errorf("%w: the swarm has no leader", cloud.ErrNotManaging)
	}
	return nil
}

// ReadRelease implements [cloud.Swarm].
func (r *cloudRun) ReadRelease(_ context.Context, arch string) ([]byte, error) {
	if r.swarm != nil {
		for _, n := range r.swarm.nodes {
			if isDowngrade(nodeVersion(n), r.source.version) {
				return nil, fmt.Errorf("node %s runs %s, and new servers would get %s: use a newer client",
					nodeName(n), nodeVersion(n), r.source.version)
			}
		}
	}
	return r.source.read(arch, release.Archive)
}

// Join implements [cloud.Swarm].
func (r *cloudRun) Join(ctx context.Context, servers []cloud.Server) error {
	// Only a restore has a plan that the user has not seen yet. That of a drill harms nothing.
	u := &upRun{
		cli:        r.progress(),
		isNew:      r.restore.IsWanted(),
		yes:        r.yes || !r.restore.IsWanted() || r.restore.IsDrill(),
		prompts:    r.prompts,
		restore:    r.restore,
		isForCloud: true,
		source:     r.source,

		publicAddress: r.operator.Report().Address,
	}

	for _, s := range servers {
		if err := r.prepareServer(ctx, s); err != nil {
			return errorOn(s.Name, err)
		}

		u.machines = append(u.machines, &machine{target: r.loginTo(s), serverID: s.ID})
	}
	return u.bringUp(ctx)
}

// ListNodes implements [cloud.Swarm].
func (r *cloudRun) ListNodes(ctx context.Context) (nodes []cloud.Node, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	if err := r.swarm.refresh(ctx); err != nil {
		return nil, err
	}

	volumes, err := volume.List(ctx, r.manager())
	for _, n := range r.swarm.nodes {
		nodes = append(nodes, cloud.Node{
			ID:        n.ID,
			Name:      nodeName(n),
			ServerID:  n.Description.Engine.Labels[cloudinfo.LabelInstance],
			Role:      cloud.Role(n.Spec.Role),
			IsReady:   isReady(n) && (!isManager(n) || isReachable(n)),
			IsDrained: n.Spec.Availability == swarm.NodeAvailabilityDrain,
			Volumes:   describeVolumes(volumes, n.ID),
		})
	}
	return nodes, err
}

func (r *cloudRun) listServices(ctx context.Context) ([]swarm.Service, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	list, err := r.swarm.api.ServiceList(ctx, client.ServiceListOptions{})
	return list.Items, err
}

// CheckPlatform implements [cloud.Swarm].
func (r *cloudRun) CheckPlatform(ctx context.Context, arch string) error {
	services, err := r.listServices(ctx)
	if err != nil {
		return err
	}

	var lacking []string
	matches := func(p swarm.Platform) bool { return goArch(p.Architecture) == arch }
	for _, s := range services {
		if p := s.Spec.TaskTemplate.Placement; p == nil || !slices.ContainsFunc(p.Platforms, matches) {
			lacking = append(lacking, s.Spec.Name)
		}
	}

	if len(lacking) == 0 {
		return nil
	}
	return fmt.Errorf("the images of %s are not known to exist for it: see \"shoal docs images\"",
		text.List(lacking))
}

// ListProtected implements [cloud.Swarm].
func (r *cloudRun) ListProtected(ctx context.Context) (protected []string, err error) {
	services, err := r.listServices(ctx)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for _, name := range stackNames(services) {
		var stack shoalapi.Stack
		path := shoalapi.PathStack.For(name)
		_, err := daemon.GetJSON(ctx, r.manager(), path, &stack)
		if err != nil {
			return nil, err
		}

		if stack.IsProtected {
			protected = append(protected, name)
		}
	}
	return protected, nil
}

// CopyLabels implements [cloud.Swarm]. It tries again, since a node's own reports also change its version.
func (r *cloudRun) CopyLabels(ctx context.Context, from, to cloud.Node) error {
	return setup.Poll(ctx, settleTimeout, func(ctx context.Context) error {
		if err := r.swarm.refresh(ctx); err != nil {
			return err
		}

		services, err := r.listServices(ctx)
		source, heir := r.swarm.node(from.ID), r.swarm.node(to.ID)
		if err != nil || source == nil || heir == nil {
			return err
		}

		labels := map[string]string{}
		maps.Copy(labels, source.Spec.Labels)
		maps.Copy(labels, heir.Spec.Labels)
		if inherited := inheritConstraints(services, *source); inherited != "" {
			labels[cluster.LabelMeets] = inherited
		}
		if maps.Equal(labels, heir.Spec.Labels) {
			return nil
		}

		options := client.NodeUpdateOptions{Version: heir.Version, Spec: heir.Spec}
		options.Spec.Labels = labels
		_, err = r.swarm.api.NodeUpdate(ctx, to.ID, options)
		return err
	})
}

// Vacate implements [cloud.Swarm]. The volumes go first: if one cannot move, its tasks go on running where they are.
func (r *cloudRun) Vacate(ctx context.Context, n, heir cloud.Node, isSuccessor bool) error {
	evacuation := volume.Evacuation{
		From:       n.ID,
		To:         heir.ID,
		LeavesUsed: !isSuccessor,
		AllowsData: r.operator.AllowsData,
	}
	if err := evacuation.Run(ctx, r.manager()); err != nil {
		return err
	}

	warnOfLosses := watchForLosses(ctx, r.swarm.api)
	if err := r.drainAndDemote(ctx, n.ID); err != nil {
		return fmt.Errorf("%w\nTo keep the node, run: shoal node update --availability active --role %s %s",
			err, n.Role, n.Name)
	}
	warnOfLosses(r.cli.Err())

	// A task may have created a volume meanwhile, or have ended before the drain moved its volume.
	evacuation.LeavesUsed = false
	return evacuation.Run(ctx, r.manager())
}

// drainAndDemote takes the steps of `node retire` up to the one in which the node would leave.
func (r *cloudRun) drainAndDemote(ctx context.Context, id string) error {
	if err := r.swarm.refresh(ctx); err != nil || r.swarm.node(id) == nil {
		return err
	}

	plan := retire.Retirement{
		API:            r.swarm.api,
		Node:           *r.swarm.node(id),
		Timeout:        vacateTimeout,
		HasNoForceFlag: true,
		OnDelay:        func(reason string) { fmt.Fprintln(r.progress().Out(), "Still waiting:", printable(reason)) },
	}
	if err := plan.FindImages(ctx); err != nil {
		return err
	}

	for _, step := range plan.Steps() {
		if step.Name == retire.Leave || step.Name == retire.Remove {
			break
		}
		if err := step.Do(ctx); err != nil {
			return err
		}
	}

	// The last two managers would lose their quorum with a server that still has its vote.
	return setup.Poll(ctx, requestTimeout, func(ctx context.Context) error { return r.checkVoteless(ctx, id) })
}

// checkVoteless returns an error while a demoted node still counts as a manager, to the swarm or to itself.
func (r *cloudRun) checkVoteless(ctx context.Context, id string) error {
	if err := r.swarm.refresh(ctx); err != nil {
		return err
	}

	n, stillManages := r.swarm.node(id), errors.New("it is still a manager")
	switch {
	case n != nil && n.ManagerStatus != nil:
		return stillManages
	case n == nil || !isReady(*n):
		return nil
	}

	api, err := daemon.NewClient(r.swarm.api, shoalapi.HeaderNode, id)
	if err != nil {
		return err
	}
	defer api.Close()

	result, err := api.Info(ctx, client.InfoOptions{})
	if err == nil && result.Info.Swarm.ControlAvailable {
		return stillManages
	}
	return err
}

// Forget implements [cloud.Swarm]. On AWS the leader may be faster.
func (r *cloudRun) Forget(ctx context.Context, n cloud.Node) error {
	return setup.Poll(ctx, forgetTimeout, func(ctx context.Context) error {
		result, err := r.swarm.api.NodeInspect(ctx, n.ID, client.NodeInspectOptions{})
		if err == nil && result.Node.Status.State != swarm.NodeStateDown {
			return fmt.Errorf("node %s is still up, although its server was deleted", n.Name)
		}
		if err == nil {
			_, err = r.swarm.api.NodeRemove(ctx, n.ID, client.NodeRemoveOptions{Force: true})
		}

		if errdefs.IsNotFound(err) {
			return nil
		}
		return err
	})
}
