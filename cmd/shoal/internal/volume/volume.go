// Package volume adds the swarm's view to `volume`: `ls --swarm`, `move`, `recover`, `update`, `adopt`, `forget`,
// `backup` and `restore`. It also has `backup`, for the places.
//
// It asks, waits and prints. The managers decide what is allowed, and carry on if the command is interrupted.
package volume

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// progressTimeout limits a request for a node's figures, which a command can do without.
const progressTimeout = 5 * time.Second

// AddCommands extends `volume` under root, and adds `backup`.
func AddCommands(root *cobra.Command, cli command.Cli) {
	root.AddCommand(newPlacesCommand(cli))
	addLabelWarning(root, cli)
	addDrainWarning(root, cli)

	parent, _, err := root.Find([]string{"volume"})
	if err != nil {
		return
	}

	for _, c := range parent.Commands() {
		switch c.Name() {
		case "ls":
			addSwarmFlag(c, cli)
		case "update":
			addSettingFlags(c, cli)
		}
	}

	for _, c := range []*cobra.Command{
		newMoveCommand(cli), newRecoverCommand(cli), newAdoptCommand(cli), newForgetCommand(cli),
		newBackupCommand(cli), newRestoreCommand(cli),
	} {
		c.Annotations = daemon.ManagerAnnotations()
		c.DisableFlagsInUseLine = true
		parent.AddCommand(c)
	}
}

// fetchVolumes returns the volume that ref names, or all if it is empty.
func fetchVolumes(ctx context.Context, cli command.Cli, ref string) ([]cluster.VolumeStatus, error) {
	var all []cluster.VolumeStatus
	path := shoalapi.PathVolumes + "?volume=" + url.QueryEscape(ref)
	_, err := daemon.GetJSON(ctx, cli, path, &all)
	return all, err
}

func fetchVolume(ctx context.Context, cli command.Cli, ref string) (*cluster.VolumeStatus, error) {
	all, err := fetchVolumes(ctx, cli, ref)
	if err != nil {
		return nil, err
	}
	if ref == "" || len(all) != 1 {
		return nil, fmt.Errorf("%q names no volume: see shoal volume ls --swarm", ref)
	}
	return &all[0], nil
}

// post sends a request, and returns the ID of the move that it started, if any.
func post(ctx context.Context, cli command.Cli, path string, req cluster.VolumeRequest) (string, error) {
	var out shoalapi.MoveStarted
	err := daemon.SendJSON(ctx, cli, http.MethodPost, path, req, &out)
	return out.Move, err
}

// onNode directs the requests of package daemon to one node.
func onNode(cli command.Cli, node string) command.Cli {
	return daemon.WithHeader(cli, http.Header{shoalapi.HeaderNode: {node}})
}

// fetchProgress returns a node's current figures, or nothing if it does not give them in time.
func fetchProgress(ctx context.Context, cli command.Cli, nodeID, query string) []cluster.VolumeProgress {
	ctx, cancel := context.WithTimeout(ctx, progressTimeout)
	defer cancel()

	var all []cluster.VolumeProgress
	path := shoalapi.PathVolumeProgress + query
	_, _ = daemon.GetJSON(ctx, onNode(cli, nodeID), path, &all)
	return all
}

// Confirm asks a question, and returns an error unless the answer is yes.
func Confirm(ctx context.Context, cli command.Cli, question string) error {
	return prompt.Confirm(ctx, cli, question, "nothing was changed; --yes skips the question")
}
