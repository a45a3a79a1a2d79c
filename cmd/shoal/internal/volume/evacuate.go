package volume

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// evacuationTimeout is enough for a terabyte at 25 MB/s. The moves go on afterwards.
const evacuationTimeout = 12 * time.Hour

// List returns the volumes that the swarm tracks.
func List(ctx context.Context, cli command.Cli) ([]cluster.VolumeStatus, error) {
	return fetchTracked(ctx, cli)
}

// ListFolderRepositories returns the backup repositories that are folders.
func ListFolderRepositories(ctx context.Context, cli command.Cli) (all []cluster.BackupPlaceSpec, err error) {
	_, err = daemon.GetJSON(ctx, cli, shoalapi.PathPlaces, &all)

	isRemote := func(p cluster.BackupPlaceSpec) bool { return !strings.HasPrefix(p.Address, "/") }
	return slices.DeleteFunc(all, isRemote), err
}

// Evacuation describes how to move volumes away from a node whose disk will be deleted.
type Evacuation struct {
	// From and To are the IDs of nodes.
	From, To string
	// LeavesUsed leaves the volumes that a drain would move, so that the swarm chooses their nodes.
	LeavesUsed bool
	// AllowsData lets a protected stack lose checkpoints that cannot move.
	AllowsData bool
}

// Run moves one volume at a time, each with those that share its tasks. It continues moves that are under way.
func (e Evacuation) Run(ctx context.Context, cli command.Cli) error {
	ctx, cancel := context.WithTimeout(ctx, evacuationTimeout)
	defer cancel()

	for {
		all, err := fetchTracked(ctx, cli)
		i := slices.IndexFunc(all, e.includes)
		if err != nil || i < 0 {
			return err
		}
		if err := e.move(ctx, cli, all[i]); err != nil {
			return err
		}
	}
}

func (e Evacuation) includes(v cluster.VolumeStatus) bool {
	isLeft := e.LeavesUsed && movesInDrain(v)
	return v.HomeID == e.From && !isLeft
}

func (e Evacuation) move(ctx context.Context, cli command.Cli, v cluster.VolumeStatus) error {
	if v.Moving != nil {
		return watchMove(ctx, cli, v.Moving.ID)
	}
	if v.Lost {
		return fmt.Errorf("volume %s cannot move, because its primary node has lost it or is down.\n"+
			"First recover, restore or forget the volume: see \"shoal volume ls --swarm\"", v.Ref)
	}

	req := cluster.VolumeRequest{Volume: v.ID, Node: e.To}
	if e.AllowsData {
		req.Allow = []string{shoalapi.AllowData}
	}
	return daemon.WithoutPreamble(runMove(ctx, cli, shoalapi.PathVolumeMove, req, false))
}
