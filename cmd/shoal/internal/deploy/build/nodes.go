package build

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// askTimeout limits the request for the builders.
const askTimeout = time.Minute

// AskForBuilders returns the manager's choice of platforms and nodes for a service with these constraints.
func AskForBuilders(
	ctx context.Context,
	cli command.Cli,
	stack string,
	constraints []string,
) (*shoalapi.Builders, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	var builders shoalapi.Builders
	path := shoalapi.PathBuilders + "?" + url.Values{"stack": {stack}, "constraint": constraints}.Encode()
	_, err := daemon.GetJSON(ctx, cli, path, &builders)
	return &builders, err
}

// buildersFor returns the nodes to ask for a platform's build, or an error if there is none.
func buildersFor(all *shoalapi.Builders, platform string) ([]shoalapi.Builder, error) {
	nodes, exists := all.Nodes[platform]
	if !exists {
		has := strings.Join(slices.Sorted(maps.Keys(all.Nodes)), " and ")
		return nil, fmt.Errorf("no node can build for %s, since the swarm has only %s: "+
			"remove the platform, or add such a node", platform, has)
	}
	if len(nodes) == 0 {
		return nil, fmt.Errorf("no node that may build for %s is up: start one, or give another the label %s=true",
			platform, cluster.LabelBuilder)
	}

	return nodes, nil
}
