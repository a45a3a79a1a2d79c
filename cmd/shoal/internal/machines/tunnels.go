package machines

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/lib/text"
)

// maxTunnelsShown limits the tunnels that one message describes, since one fault tends to break many.
const maxTunnelsShown = 4

// checkTunnels tries the tunnels of all the machines, old members too, so that a second run fails while the fault
// lasts. With --force, a fault is only a warning.
func (u *upRun) checkTunnels(ctx context.Context) error {
	if len(u.swarm.nodes) < 2 {
		return nil
	}

	var ids []string
	for _, m := range u.machines {
		ids = append(ids, m.facts.NodeID)
	}

	tunnels, err := tryTunnels(ctx, managerCli{u.cli, u.swarm.api}, ids)
	if err != nil && u.force && ctx.Err() == nil {
		warnOfNoTrial(u.cli.Err(), err)
		return nil
	}
	if err != nil {
		return fmt.Errorf("trying the tunnels: %w", err)
	}

	broken := reportTunnels(u.cli, tunnels, func(shoalapi.Tunnel) bool { return !u.force })
	if len(broken) == 0 {
		return nil
	}

	return fmt.Errorf("the swarm is formed, but its tunnels lose packets (--force accepts that):\n%s",
		describeTunnels(broken))
}

// watchTunnels tries the tunnels of the nodes that are about to be upgraded, and returns the function that tries them
// again afterwards. That fails only for a tunnel that worked before, and rolls nothing back.
func (u *upgradeRun) watchTunnels(ctx context.Context, nodes []swarm.Node) (recheck func() error) {
	if u.dryRun || len(u.swarm.nodes) < 2 {
		return func() error { return nil }
	}

	var ids []string
	for _, n := range nodes {
		ids = append(ids, n.ID)
	}

	before, _ := tryTunnels(ctx, u.cli, ids) // without a result, no fault counts as the upgrade's
	return func() error {
		after, err := tryTunnels(ctx, u.cli, ids)
		if err != nil {
			warnOfNoTrial(u.cli.Err(), err)
			return nil
		}

		broken := reportTunnels(u.cli, after, func(t shoalapi.Tunnel) bool { return worked(before, t) })
		if len(broken) == 0 {
			return nil
		}

		return fmt.Errorf("tunnels that worked before the upgrade lose traffic:\n%s\n\nNothing was rolled back. "+
			"Check again with: shoal --node %s doctor", describeTunnels(broken), printable(broken[0].From))
	}
}

// worked reports whether the earlier results show traffic between the nodes of t.
func worked(earlier []shoalapi.Tunnel, t shoalapi.Tunnel) bool {
	return slices.ContainsFunc(earlier, func(e shoalapi.Tunnel) bool {
		samePair := e.From == t.From && e.To == t.To || e.From == t.To && e.To == t.From
		return samePair && (e.Status == shoalapi.TunnelOK || e.Status == shoalapi.TunnelUneven)
	})
}

// managerCli sends requests to a manager that may have no context yet.
type managerCli struct {
	command.Cli
	api client.APIClient
}

func (c managerCli) Client() client.APIClient { return c.api }

// tryTunnels has a manager send test packets between each of the nodes and some others.
func tryTunnels(ctx context.Context, cli command.Cli, nodeIDs []string) (tunnels []shoalapi.Tunnel, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	path := shoalapi.PathTunnels + "?" + url.Values{"node": nodeIDs}.Encode()
	_, err = daemon.DoJSON(ctx, cli, http.MethodPost, path, daemon.MaxLongResponse, &tunnels)
	return tunnels, err
}

func warnOfNoTrial(w io.Writer, err error) {
	fmt.Fprintln(w, "WARNING: the tunnels were not tested:", printable(err.Error()))
}

// reportTunnels returns the broken tunnels for which isFatal is true, and prints what became of the others.
func reportTunnels(out command.Streams, all []shoalapi.Tunnel, isFatal func(shoalapi.Tunnel) bool) []shoalapi.Tunnel {
	var fatal, doubtful []shoalapi.Tunnel
	for _, t := range all {
		switch {
		case t.Status == shoalapi.TunnelBroken && isFatal(t):
			fatal = append(fatal, t)
		case t.Status != shoalapi.TunnelOK:
			doubtful = append(doubtful, t)
		}
	}

	switch {
	case len(doubtful) > 0:
		fmt.Fprintf(out.Err(), "WARNING for the tunnels between nodes:\n%s\n", describeTunnels(doubtful))
	case len(fatal) == 0 && len(all) > 0:
		fmt.Fprintf(out.Out(), "Full-sized packets pass both ways through %s.\n", text.Count(len(all), "tunnel"))
	}

	direct := func(t shoalapi.Tunnel) bool { return t.Via == "" }
	if relayed := slices.DeleteFunc(slices.Clone(all), direct); len(relayed) > 0 && len(fatal) == 0 {
		fmt.Fprintf(out.Out(), "A manager relays %s between nodes behind NAT; see: shoal network check\n",
			text.Count(len(relayed), "tunnel"))
	}

	return fatal
}

// describeTunnels returns an indented paragraph for each of the first tunnels, broken ones first.
func describeTunnels(tunnels []shoalapi.Tunnel) string {
	tunnels = slices.Clone(tunnels)
	slices.SortStableFunc(tunnels, func(a, b shoalapi.Tunnel) int {
		return order.TrueFirst(a.Status == shoalapi.TunnelBroken, b.Status == shoalapi.TunnelBroken)
	})

	var lines []string
	for _, t := range tunnels[:min(len(tunnels), maxTunnelsShown)] {
		words := strings.SplitAfter(fmt.Sprintf("%s, %s: %s", t.From, t.To, t.Found), " ")
		lines = append(lines, text.Fill(words, "  ", "    "))
		if t.Remedy != "" {
			lines = append(lines, "    run: "+t.Remedy)
		}
	}

	if more := len(tunnels) - maxTunnelsShown; more > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more; see: shoal --node NODE doctor", more))
	}

	return printable(strings.Join(lines, "\n"))
}
