package machines

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/cmd/internal/setup"
	doctorcmd "shoal.dev/shoal/cmd/shoal/internal/doctor"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/monitor/doctor"
)

// firstToYield is the first version that puts its accepts after the admin's firewall rules.
const firstToYield = "0.4.0-dev"

// unmanagedFirewall is what the doctors of the versions before it say of an open firewall that they do not manage.
const unmanagedFirewall = "no rule drops forwarded packets"

func movesAccepts(from, to string) bool {
	return from != "" && isDowngrade(firstToYield, from) && !isDowngrade(firstToYield, to)
}

// announceClosedPorts names, before any node is changed, the ports that the new version leaves to the admin's rules.
// At a terminal it then asks whether to go on.
func (u *upgradeRun) announceClosedPorts(ctx context.Context, nodes []swarm.Node) error {
	var g errgroup.Group
	g.SetLimit(maxParallel)
	forecasts := make([][]doctor.Finding, len(nodes))
	for i, n := range nodes {
		g.Go(func() (err error) {
			if movesAccepts(nodeVersion(n), u.source.version) && u.mayManageFirewall(ctx, n) {
				forecasts[i], err = u.forecastFirewall(ctx, n)
			}
			return errorOn(nodeName(n), err)
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}

	for i, n := range nodes {
		printNodeWarnings(u.cli.Err(), n, forecasts[i])
	}
	if len(slices.Concat(forecasts...)) == 0 || u.dryRun || !u.cli.In().IsTerminal() {
		return nil
	}

	fmt.Fprint(u.cli.Err(), "Upgrade with these changes? [y/N] ")
	if yes, err := prompt.ReadYes(ctx, u.cli.In()); yes || err != nil {
		return err
	}

	return errors.New("not confirmed: change the firewall's rules first, or answer yes")
}

// mayManageFirewall spares most nodes the installer's transfer.
func (u *upgradeRun) mayManageFirewall(ctx context.Context, n swarm.Node) bool {
	findings, _ := doctorcmd.ExamineFirewall(ctx, u.cli, n.ID) // without an answer, it may
	return !slices.ContainsFunc(findings, func(f doctor.Finding) bool { return f.Found == unmanagedFirewall })
}

// forecastFirewall has the new version read a node's rules.
func (u *upgradeRun) forecastFirewall(ctx context.Context, n swarm.Node) ([]doctor.Finding, error) {
	if u.dryRun && u.download != nil {
		const found = "its rules may close published ports; without --dry-run, they are named before any change"
		return []doctor.Finding{{Check: doctor.CheckFirewall, Level: doctor.Warning, Found: found}}, nil
	}

	ctx, cancel := context.WithTimeout(ctx, setup.InstallTimeout)
	defer cancel()

	mesh, err := setup.ListMeshPorts(ctx, u.swarm.api)
	if err != nil {
		return nil, err
	}

	in, err := newInstaller(u.swarm, n)
	if err != nil {
		return nil, err
	}
	defer in.close(ctx)

	machine, err := in.connect(ctx, u.source)
	if err != nil {
		return nil, err
	}
	defer machine.Close()

	return machine.ForecastFirewall(ctx, mesh)
}
