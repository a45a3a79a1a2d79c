package machines

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	terminal "shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// maxNamesShown is how many DNS names a warning lists.
const maxNamesShown = 3

// warnOfStandby warns if a standby cluster may take over during the outages. Only a leader can tell the standby that an
// outage is planned, and a swarm without its majority has none.
func warnOfStandby(ctx context.Context, cli command.Cli, outages []volume.Outage) {
	if !slices.ContainsFunc(outages, func(o volume.Outage) bool { return o.LosesQuorum }) {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	var dns cluster.DNSStatus
	if daemon.SendJSON(ctx, cli, http.MethodGet, shoalapi.PathDNS, nil, &dns) != nil {
		return // the next request reports a daemon that does not answer
	}
	if warning := describeStandbyRisk(dns); warning != "" {
		fmt.Fprintln(cli.Err(), terminal.Wrap(daemon.Printable(warning), "  "))
	}
}

// describeStandbyRisk returns the warning, or "" if no other cluster is on standby for a name.
func describeStandbyRisk(dns cluster.DNSStatus) string {
	var names []string
	for _, name := range dns.Names {
		if slices.ContainsFunc(name.Sites, func(s cluster.DNSSite) bool { return s.Standby && !s.Self }) {
			names = append(names, name.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}

	return "WARNING: the standby cluster takes over " + text.ListSome(names, maxNamesShown) +
		" if this swarm is without a leader for longer than the zone's TTL. Afterwards, see: shoal dns ls"
}
