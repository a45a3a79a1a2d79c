// Package edge adds `edge enable`, `edge disable`, `edge ls` and `edge cert`, which manage the swarm's HTTP proxy.
//
// It only presents what the daemon reports, and reads no labels itself.
package edge

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// checkPath also asks the nodes.
	checkPath      = shoalapi.PathEdge + "?check=1"
	maxStatusBytes = 64 << 20
	// lookupTimeout bounds [Settings], whose callers also work without a daemon.
	lookupTimeout = 5 * time.Second
)

// AddCommands adds `edge` to root.
func AddCommands(root *cobra.Command, dockerCLI command.Cli) {
	parent := &cobra.Command{
		Use:   "edge",
		Short: "Manage the reverse proxy and its HTTPS certificates",
		RunE:  command.ShowHelp(dockerCLI.Err()),
	}
	parent.AddCommand(newEnableCommand(dockerCLI), newDisableCommand(dockerCLI), newListCommand(dockerCLI))

	for _, cmd := range append([]*cobra.Command{parent}, parent.Commands()...) {
		cmd.Args = cli.NoArgs
		cmd.Annotations = daemon.ManagerAnnotations()
		cmd.DisableFlagsInUseLine = true
	}

	parent.AddCommand(newCertCommand(dockerCLI))
	root.AddCommand(parent)
}

// Settings returns the edge's settings, or nil unless the daemon is a manager of a swarm with the edge enabled.
func Settings(ctx context.Context, dockerCLI command.Cli) *cluster.EdgeSpec {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()

	status, _, err := fetchStatus(ctx, dockerCLI, shoalapi.PathEdge)
	if err != nil || !status.Enabled {
		return nil
	}

	return &status.Spec
}

func fetchStatus(ctx context.Context, dockerCLI command.Cli, path string) (*cluster.EdgeStatus, []byte, error) {
	var status cluster.EdgeStatus
	body, err := daemon.GetJSON(ctx, dockerCLI, path, &status)
	return &status, body, err
}

func newDisableCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "disable",
		Short: "Stop the reverse proxy and free ports 80 and 443",
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := daemon.Do(cmd.Context(), dockerCLI, http.MethodPost, shoalapi.PathEdgeDisable, "", nil)
			if err != nil {
				return err
			}

			fmt.Fprintln(dockerCLI.Out(), "The edge is disabled. Its settings and certificates are kept.")
			return resp.Body.Close()
		},
	}
}
