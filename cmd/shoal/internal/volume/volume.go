// Package volume adds the swarm's view to `volume`: `ls --swarm`, `move`, `recover`, `update`, `adopt`, `forget`,
// `backup` and `restore`. It also has `backup`, for the places.
//
// It asks, waits and prints. The managers decide what is allowed, and carry on if the command is interrupted.
package volume

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const (
	// maxListSize is the read limit for a list. A volume takes about 500 bytes.
	maxListSize = 64 << 20
	// progressTimeout limits a request for a node's figures, which a command can do without.
	progressTimeout = 5 * time.Second
)

// AddCommands extends `volume` under root, and adds `backup`.
func AddCommands(root *cobra.Command, cli command.Cli) {
	root.AddCommand(newPlacesCommand(cli))
	addLabelWarnings(root, cli)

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
	_, err := daemon.DoJSON(ctx, cli, http.MethodGet, path, maxListSize, &all)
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
	err := postJSON(ctx, cli, path, req, &out)
	return out.Move, err
}

func postJSON(ctx context.Context, cli command.Cli, path string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}

	resp, err := daemon.Do(ctx, cli, http.MethodPost, path, "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	return json.NewDecoder(io.LimitReader(resp.Body, daemon.MaxShortResponse)).Decode(out)
}

// nodeCli directs the requests of package daemon to one node.
type nodeCli struct {
	command.Cli
	node string
}

func (c nodeCli) Header() http.Header { return http.Header{shoalapi.HeaderNode: {c.node}} }

// fetchProgress returns a node's current figures, or nothing if it does not give them in time.
func fetchProgress(ctx context.Context, cli command.Cli, nodeID, query string) []cluster.VolumeProgress {
	ctx, cancel := context.WithTimeout(ctx, progressTimeout)
	defer cancel()

	var all []cluster.VolumeProgress
	path := shoalapi.PathVolumeProgress + query
	_, _ = daemon.DoJSON(ctx, nodeCli{cli, nodeID}, http.MethodGet, path, maxListSize, &all)
	return all
}

// confirm asks a question, and returns an error unless the answer is yes.
func confirm(cli command.Cli, question string) error {
	fmt.Fprint(cli.Out(), question, " [y/N] ")
	answer, err := bufio.NewReader(cli.In()).ReadString('\n')
	if err != nil || !cli.In().IsTerminal() {
		fmt.Fprintln(cli.Out())
	}

	if a := strings.ToLower(strings.TrimSpace(answer)); a != "y" && a != "yes" {
		return errors.New("nothing was changed; --yes skips the question")
	}
	return nil
}
