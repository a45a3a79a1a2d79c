package doctor

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/doctor"
)

const (
	firewallTimeout = 10 * time.Second
	maxParallel     = 16
)

// examineFirewall returns the findings about a node's firewall.
func examineFirewall(ctx context.Context, cli command.Cli, nodeID string) ([]doctor.Finding, error) {
	ctx, cancel := context.WithTimeout(ctx, firewallTimeout)
	defer cancel()

	var report doctor.Report
	node := daemon.WithHeader(cli, http.Header{shoalapi.HeaderNode: {nodeID}})
	_, err := daemon.GetJSON(ctx, node, shoalapi.PathDoctor+"?firewall=true", &report)
	return report.Findings, err
}

// WarnOfClosedEdge prints a warning for each of the nodes whose firewall closes the edge's ports.
func WarnOfClosedEdge(ctx context.Context, cli command.Cli, nodes []cluster.EdgeNode) {
	warnOfClosedPorts(ctx, cli, doctor.CheckEdgePorts, nodes)
}

// WarnOfClosedConsole prints a warning for each manager whose firewall closes the console's port.
func WarnOfClosedConsole(ctx context.Context, cli command.Cli) {
	options := client.NodeListOptions{Filters: make(client.Filters).Add("role", "manager")}
	managers, _ := cli.Client().NodeList(ctx, options) // the console is served in any case

	var nodes []cluster.EdgeNode
	for _, n := range managers.Items {
		nodes = append(nodes, cluster.EdgeNode{ID: n.ID, Hostname: n.Description.Hostname})
	}

	warnOfClosedPorts(ctx, cli, doctor.CheckConsolePort, nodes)
}

func warnOfClosedPorts(ctx context.Context, cli command.Cli, check string, nodes []cluster.EdgeNode) {
	var g errgroup.Group
	g.SetLimit(maxParallel)
	findings := make([][]doctor.Finding, len(nodes))
	for i, n := range nodes {
		g.Go(func() (err error) {
			findings[i], err = examineFirewall(ctx, cli, n.ID)
			return err
		})
	}
	_ = g.Wait() // the callers report the nodes that do not answer

	for i, n := range nodes {
		for _, f := range findings[i] {
			if f.Check == check {
				fmt.Fprintf(cli.Err(), "WARNING: on %s, %s.\nRun there: %s\n",
					daemon.Printable(n.Hostname), daemon.Printable(f.Found), daemon.Printable(f.Remedy))
			}
		}
	}
}
