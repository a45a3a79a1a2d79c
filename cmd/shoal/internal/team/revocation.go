package team

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// revoke sends a request that may take a role away.
func revoke(ctx context.Context, dockerCLI command.Cli, method, path string, request any) (shoalapi.Revocation, error) {
	var revocation shoalapi.Revocation
	var body bytes.Buffer
	if request != nil {
		if err := json.NewEncoder(&body).Encode(request); err != nil {
			return revocation, err
		}
	}

	resp, err := daemon.Do(ctx, dockerCLI, method, path, "application/json", &body)
	if err != nil {
		return revocation, err
	}
	defer resp.Body.Close()

	err = json.NewDecoder(io.LimitReader(resp.Body, maxResponseBytes)).Decode(&revocation)
	if err != nil {
		return revocation, fmt.Errorf("the change is made, but the list of what is left cannot be read: %w", err)
	}
	return revocation, nil
}

// printRevocation prints to standard error, so that scripts get the output that they always got.
func printRevocation(dockerCLI command.Cli, name string, r shoalapi.Revocation) {
	if dryrun.IsActive(dockerCLI) {
		return
	}

	printList := func(heading string, steps []shoalapi.ManualStep) {
		if len(steps) > 0 {
			fmt.Fprintf(dockerCLI.Err(), "\n%s\n", progress.Wrap(fmt.Sprintf(heading, name), ""))
			progress.PrintSteps(dockerCLI.Err(), steps)
		}
	}
	printList("These have ended along with the access of %s:", r.Ended)
	printList("%s may still hold these, which only you can end:", r.Left)
}
