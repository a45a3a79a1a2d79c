package keeper

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// maxCarryAttempts outlasts the moment in which the home has not heard of the move yet.
const maxCarryAttempts = 5

// carryCheckpoint fetches a checkpoint of a volume that is moving to this node, and reports the result. The managers
// wait for that before they stop the volume's tasks.
func (k *Keeper) carryCheckpoint(ctx context.Context, c wantedCheckpoint) {
	// One at a time, so that each shares the files of the one before.
	if c.volume.carryMu.lock(ctx) != nil {
		return
	}
	defer c.volume.carryMu.unlock()

	var err error
	for attempt := 1; c.volume.readCheckpoint(c.ID) == nil && attempt <= maxCarryAttempts; attempt++ {
		if wait.Sleep(ctx, time.Duration(attempt-1)*checkInterval/4) != nil {
			return
		}

		c.volume.deleteCheckpoint(c.ID)
		err = k.pullCheckpoint(ctx, c)
		if isFull(err) {
			break
		}
	}
	if ctx.Err() == nil {
		c.report(cluster.CheckpointReport{ID: c.ID}, explainLackOfRoom(err))
	}
}

func (k *Keeper) pullCheckpoint(ctx context.Context, c wantedCheckpoint) error {
	a, err := k.awaitAssignment(ctx, c.volume.id)
	if err != nil {
		return err
	}
	if a.target == nil || a.orders.Moving.Step != cluster.StepCopying {
		return errors.New("the move has gone on without it")
	}

	p := *a.target.puller
	p.state = c.volume.checkpointState(c.ID)
	conn, disconnect := p.connect(ctx)
	defer disconnect()

	version, err := p.describeCheckpoint(ctx, conn, c.ID)
	if err != nil {
		return err
	}

	earlier, _ := c.volume.findNewestCheckpoint()
	if err := p.state.lockCopy(ctx); err != nil {
		return err
	}
	defer p.state.unlockCopy(p.orders)

	// The volume itself must still fit.
	if err := p.state.checkRoomFor(ctx, 2*version.Size); err != nil {
		return err
	}
	if earlier != nil {
		if err := p.state.startFrom(ctx, earlier.copyDir()); err != nil {
			return err
		}
	}

	if _, err := p.pull(ctx, conn, request{Kind: kindCheckpoint, Checkpoint: c.ID}); err != nil {
		return err
	}

	// A checkpoint that was deleted during the pass may have arrived without some of its files.
	if _, err := p.describeCheckpoint(ctx, conn, c.ID); err != nil {
		return err
	}

	version.Node = k.cfg.NodeID
	return p.state.copy.Commit(*version)
}

// describeCheckpoint returns the version of a checkpoint that the home can serve.
func (p *puller) describeCheckpoint(ctx context.Context, conn http.RoundTripper, id string) (*treecopy.Version, error) {
	d, err := p.fetchDescription(ctx, conn, request{Kind: kindDescribe, Checkpoint: id})
	if err != nil {
		return nil, err
	}
	if d.Checkpoint == nil {
		return nil, errors.New("the primary node no longer has it")
	}
	return d.Checkpoint, nil
}

// findCarried returns the version of a checkpoint that the node pullerID may fetch, or nil.
func (h *volumeHome) findCarried(pullerID, id string) *treecopy.Version {
	record := h.keeper.latestRecords()[h.orders.ID]
	for _, c := range record.CheckpointsToCarry() {
		if c.ID == id && record.Moving.To == pullerID {
			return h.state.readCheckpoint(id)
		}
	}
	return nil
}

// serveCheckpoint sends the one pass of a checkpoint. It returns an error only if it has not responded.
func (h *volumeHome) serveCheckpoint(ctx context.Context, w io.Writer, survey io.Reader, pullerID, id string) error {
	if h.findCarried(pullerID, id) == nil {
		return fmt.Errorf("this node has no checkpoint %.30q for node %s", id, pullerID)
	}

	source := h.state.checkpointSource(id, filepath.Join(h.state.indexDir(), pullerID+"-checkpoint"))
	defer removeScratch(source.IndexDir)

	_ = source.Send(ctx, w, treecopy.Base{Survey: survey}) // the pass carries the error
	return nil
}
