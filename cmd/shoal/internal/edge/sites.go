package edge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/lib/text"
)

// shownAddresses is how many of a service's addresses a question lists.
const shownAddresses = 3

// site is a service with routes.
type site struct {
	service   string
	addresses []string
}

// confirmSites lists the sites that a new edge would serve, and returns the services that the user declines. Their
// labels may have been written for another proxy, such as a Traefik that only the office reaches.
func confirmSites(ctx context.Context, dockerCLI command.Cli, skipped []string, yes bool) (declined []string, _ error) {
	sites, err := listSites(ctx, dockerCLI, skipped)
	if err != nil || len(sites) == 0 {
		return nil, err
	}

	fmt.Fprintln(dockerCLI.Out(), "The edge will serve these sites:")
	table := daemon.NewTable(dockerCLI.Out(), 0)
	for _, s := range sites {
		fmt.Fprintf(table, "  %s\t%s\n", s.service, strings.Join(s.addresses, ", "))
	}
	table.Flush()

	switch {
	case yes:
		return nil, nil
	case !dockerCLI.In().IsTerminal():
		return nil, errors.New("the edge stays off, since nobody has agreed to these sites: " +
			"add --yes to serve them, and --skip SERVICE for each that must stay private")
	}
	return askAboutSites(ctx, dockerCLI, sites)
}

// askAboutSites returns the services whose sites the user declines.
func askAboutSites(ctx context.Context, streams command.Streams, sites []site) (declined []string, _ error) {
	ask := func(question string) (bool, error) {
		fmt.Fprint(streams.Out(), question, " [y/N] ")
		return prompt.ReadYes(ctx, streams.In())
	}

	if len(sites) > 1 {
		if all, err := ask("Serve all of them? Answer no to choose."); all || err != nil {
			return nil, err
		}
	}

	for _, s := range sites {
		yes, err := ask(fmt.Sprintf("Serve %s (%s)?", s.service, text.ListSome(s.addresses, shownAddresses)))
		if err != nil {
			return nil, err
		}
		if !yes {
			declined = append(declined, s.service)
		}
	}

	// Somebody who only presses Enter has chosen nothing, and must not get a lasting label on every service.
	if len(declined) == len(sites) {
		return nil, errors.New("the edge stays off: to enable it without these sites, add --skip " +
			strings.Join(declined, ","))
	}
	return declined, nil
}

// listSites returns the services whose routes the edge would read, by name.
func listSites(ctx context.Context, dockerCLI command.Cli, skipped []string) (sites []site, _ error) {
	services, err := dockerCLI.Client().ServiceList(ctx, client.ServiceListOptions{})
	if err != nil {
		return nil, err
	}

	for _, s := range services.Items {
		if !labels.WantEdge(s.Spec.Labels) || slices.Contains(skipped, s.Spec.Name) {
			continue
		}
		if addresses := listAddresses(s.Spec.Labels); len(addresses) > 0 {
			sites = append(sites, site{s.Spec.Name, addresses})
		}
	}

	slices.SortFunc(sites, func(a, b site) int { return cmp.Compare(a.service, b.service) })
	return sites, nil
}

// listAddresses returns the host names of a service's routes, and the rules that are not limited to named hosts.
func listAddresses(serviceLabels map[string]string) (addresses []string) {
	defs, _ := labels.Claimed(serviceLabels)
	for _, router := range defs.Routers {
		if router.OnlyHosts {
			addresses = append(addresses, router.Hosts...)
		} else {
			addresses = append(addresses, daemon.Printable(router.Rule))
		}
	}

	slices.Sort(addresses)
	return slices.Compact(addresses)
}
