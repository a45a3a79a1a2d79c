package machines

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// rolloutTimeout covers a deploy that pulls large images first.
const rolloutTimeout = 15 * time.Minute

// awaitRollouts waits until no stack is being deployed, because a deploy may stand still while the managers' versions
// differ. If they differ already, it returns at once: only the rest of the upgrade would let that deploy go on.
func (u *upgradeRun) awaitRollouts(ctx context.Context) error {
	managers := u.swarm.managers()
	differs := func(n swarm.Node) bool { return nodeVersion(n) != nodeVersion(managers[0]) }
	if slices.ContainsFunc(managers, differs) {
		return nil
	}

	var announced []string
	return setup.Poll(ctx, rolloutTimeout, func(ctx context.Context) error {
		stacks, err := u.listRollouts(ctx)
		if err != nil || len(stacks) == 0 {
			return err
		}

		names := printable(text.List(stacks))
		if !slices.Equal(stacks, announced) {
			fmt.Fprintf(u.cli.Out(), "Waiting for the deploy of %s to end.\n", names)
			announced = stacks
		}
		return fmt.Errorf("the deploy of %s has not ended\nLet it end or roll it back; see: shoal status %s",
			names, printable(stacks[0]))
	})
}

// listRollouts returns the names of the stacks whose latest revision is still being deployed.
func (u *upgradeRun) listRollouts(ctx context.Context) (names []string, _ error) {
	services, err := u.swarm.api.ServiceList(ctx, client.ServiceListOptions{})
	if err != nil {
		return nil, err
	}

	for _, name := range stackNames(services.Items) {
		var stack shoalapi.Stack
		path := shoalapi.PathStack.For(name) + "?brief=1"
		if _, err := daemon.GetJSON(ctx, u.cli, path, &stack); err != nil {
			return nil, err
		}

		if last := len(stack.Revisions) - 1; last >= 0 && !stack.Revisions[last].State.HasEnded() {
			names = append(names, name)
		}
	}
	return names, nil
}

// stackNames returns the sorted names of the services' stacks.
func stackNames(services []swarm.Service) (names []string) {
	for _, s := range services {
		if name := s.Spec.Labels[cluster.LabelStack]; name != "" {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}
