package carry

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// The endings of the names of a volume's draft, of Shoal's data after an undo, and of what a way back has replaced.
const (
	draftSuffix = ".takeover"
	oldSuffix   = ".old"
	keptSuffix  = ".before"
)

// settleTimeout limits the wait for a swarm to catch up with a change, such as the removal of a service.
const settleTimeout = time.Minute

func (c *carrier) Keep(ctx context.Context, v Volume, side fleet.Side) (Kept, error) {
	n, err := c.fleet.Node(v.Node)
	if err != nil || v.IsExternal || v.Move {
		return Kept{}, err
	}

	return opKeep.Call(ctx, n, volumeOrder{Volume: v, To: side, ShoalRoot: n.ShoalRoot})
}

func (c *carrier) Pass(ctx context.Context, v Volume, to fleet.Side) error {
	c.mu.Lock()
	delete(c.planned, place{v.Node, v.Name})
	c.mu.Unlock()

	return c.order(ctx, opPass, v, to)
}

func (c *carrier) Finish(ctx context.Context, v Volume, to fleet.Side) error {
	if err := c.order(ctx, opFinish, v, to); err != nil || to == fleet.Docker {
		return err
	}

	return c.adopt(ctx, v)
}

func (c *carrier) Cancel(ctx context.Context, v Volume, to fleet.Side) error {
	return c.order(ctx, opCancel, v, to)
}

func (c *carrier) Release(ctx context.Context, v Volume) error {
	if err := c.order(ctx, opRelease, v, fleet.Docker); err != nil || v.IsExternal {
		return err
	}

	return setup.Poll(ctx, settleTimeout, func(ctx context.Context) error { return c.forget(ctx, v) })
}

func (c *carrier) order(ctx context.Context, op fleet.Op[volumeOrder, none], v Volume, to fleet.Side) error {
	n, err := c.fleet.Node(v.Node)
	if err != nil {
		return err
	}

	_, err = op.Call(ctx, n, volumeOrder{Volume: v, To: to, ShoalRoot: n.ShoalRoot})
	return err
}

func (c *carrier) listRecords(ctx context.Context) (all []cluster.VolumeStatus, err error) {
	_, err = daemon.GetJSON(ctx, c.fleet.CLI, shoalapi.PathVolumes, &all)
	return all, err
}

// fetchRecord returns the swarm's record of a node's volume, or nil.
func (c *carrier) fetchRecord(ctx context.Context, n *fleet.Node, name string) (*cluster.VolumeStatus, error) {
	all, err := c.listRecords(ctx)
	i := slices.IndexFunc(all, func(r cluster.VolumeStatus) bool { return r.HomeID == n.ID && r.Name == name })
	if err != nil || i < 0 {
		return nil, err
	}

	return &all[i], nil
}

// adopt returns once the swarm sends the volume's tasks to its node.
func (c *carrier) adopt(ctx context.Context, v Volume) error {
	n, err := c.fleet.Node(v.Node)
	if err != nil || !v.IsAdopted {
		return err
	}

	// A record that exists may be that of a removed volume, and on its way out.
	req := cluster.VolumeRequest{Volume: v.Name, Node: n.ID, Slots: v.Slots}
	return setup.Poll(ctx, settleTimeout, func(ctx context.Context) error {
		err := daemon.SendJSON(ctx, c.fleet.CLI, http.MethodPost, shoalapi.PathVolumeAdopt, req, nil)
		if !errdefs.IsConflict(err) {
			return err
		}

		record, err := c.fetchRecord(ctx, n, v.Name)
		if err == nil && (record == nil || record.Lost) {
			return errors.New("the swarm takes it for lost: see shoal volume ls --swarm")
		}

		return err
	})
}

// forget deletes the record of a volume that its node has given up. One with copies or backups would stay as lost.
func (c *carrier) forget(ctx context.Context, v Volume) error {
	n, err := c.fleet.Node(v.Node)
	if err != nil {
		return err
	}
	if _, err := n.Shoal.VolumeInspect(ctx, v.Name, client.VolumeInspectOptions{}); !errdefs.IsNotFound(err) {
		return err
	}

	record, err := c.fetchRecord(ctx, n, v.Name)
	if record == nil {
		return err
	}

	req := cluster.VolumeRequest{Volume: record.ID}
	return daemon.SendJSON(ctx, c.fleet.CLI, http.MethodPost, shoalapi.PathVolumeForget, req, nil)
}
