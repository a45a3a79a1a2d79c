package keeper

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/volume/homes"
)

// quietFailures is the number of failed copies in a row that are not reported. The home may be a moment behind.
const quietFailures = 2

const (
	maxParallelCopies = 4
	// After a freeze for a holder, containers run for at least restFactor times as long.
	restFactor = 5
	// imageCheckInterval is how soon a holder pulls an image again that has failed, or that a cleanup has removed.
	imageCheckInterval = 10 * time.Minute
)

// copyHolder does the part of a node that keeps a copy of a volume.
type copyHolder struct {
	keeper  *Keeper
	state   *volumeState
	orders  orders
	oldData *oldData
	puller  *puller
}

func newCopyHolder(a *assignment) *copyHolder {
	return &copyHolder{
		keeper:  a.keeper,
		state:   a.state,
		orders:  a.orders,
		oldData: a.oldData,
		puller:  newPuller(a),
	}
}

// keepCopy renews the node's copy at the volume's interval, until ctx is done.
func (c *copyHolder) keepCopy(ctx context.Context) {
	c.prepareCopy(ctx)
	if !c.orders.LostAt.IsZero() || c.orders.Closed {
		return
	}

	failures := 0
	for c.waitUntilDue(ctx) == nil {
		pause := checkInterval // rounds may take longer than the interval, and containers must run too
		if err := c.renewCopy(ctx); err == nil || ctx.Err() != nil {
			failures = 0
		} else {
			failures++
			c.reportFailure(err, failures)
			pause = c.pauseAfter(err, failures)
		}

		if wait.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// keepImages makes sure that the node has the images of the volume's tasks, until ctx is done. A recovery then waits
// for no download, and needs no registry.
func (c *copyHolder) keepImages(ctx context.Context) {
	due := map[protocol.Image]time.Duration{} // by the uptime
	for {
		wanted := c.keeper.latestRecords()[c.orders.ID].Images
		maps.DeleteFunc(due, func(image protocol.Image, _ time.Duration) bool { return !slices.Contains(wanted, image) })

		for _, image := range wanted {
			if at, isKnown := due[image]; isKnown && c.keeper.cfg.Uptime() < at {
				continue
			}

			err := c.keeper.cfg.FetchImage(ctx, image)
			if err != nil && ctx.Err() == nil {
				c.state.log.Warn("cannot pull an image that a failover would need", "image", image.Ref, "error", err)
			}
			due[image] = c.keeper.cfg.Uptime() + imageCheckInterval
		}

		if wait.Sleep(ctx, checkInterval) != nil {
			return
		}
	}
}

// prepareCopy drops the passes that an earlier assignment has not committed, and makes use of old data. It ignores
// errors, which come up again in the first round.
func (c *copyHolder) prepareCopy(ctx context.Context) {
	if c.state.lockCopy(ctx) != nil {
		return
	}
	defer c.state.unlockCopy(c.orders)

	_ = c.state.copy.Rollback()
	_ = c.oldData.reuseAsCopy()
}

// reportFailure reports the latest of a number of failures in a row, unless it may still pass by itself.
func (c *copyHolder) reportFailure(err error, failures int) {
	if failures <= quietFailures && !errors.Is(err, errFreezeTooShort) {
		return
	}

	c.state.log.Warn("cannot copy the volume", "error", err)
	c.state.updateReport(func(report *cluster.VolumeReport) {
		report.CopyErr, report.DiskFault = errorText(err), isDiskFault(err)
	})
}

// pauseAfter returns the time until the next attempt. It doubles with each failure, up to the volume's interval.
func (c *copyHolder) pauseAfter(err error, failures int) time.Duration {
	least := checkInterval / 2
	if errors.Is(err, errFreezeTooShort) {
		least = restFactor * c.orders.Settings.FreezeLimit()
	}

	return max(least, min(least<<min(failures-1, 12), c.orders.Settings.CopyInterval()))
}

// isDiskFault reports whether another node might succeed. The home's errors arrive as text, and never match.
func isDiskFault(err error) bool {
	errno, _ := errors.AsType[unix.Errno](err)
	return isFull(err) || slices.Contains([]unix.Errno{unix.EIO, unix.EROFS, unix.EDQUOT, unix.ENOTSUP}, errno)
}

// waitUntilDue waits for the next copy, which the record may bring forward meanwhile.
func (c *copyHolder) waitUntilDue(ctx context.Context) error {
	for left := c.untilDue(); left > 0; left = c.untilDue() {
		if err := wait.Sleep(ctx, min(left, checkInterval)); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// untilDue returns the time left until the next copy.
func (c *copyHolder) untilDue() time.Duration {
	report := c.state.currentReport()
	age := c.keeper.cfg.Now().Sub(report.CopiedAt)
	if report.CopyEpoch != c.orders.Epoch || age < -time.Minute {
		return 0
	}

	// After a failover, the new code would run on the old schema, or a stopped stack would lack its last writes.
	for _, change := range []time.Time{c.orders.MigratedAt, c.keeper.latestRecords()[c.orders.ID].UsedUntil} {
		if report.CopiedAt.Before(change) && change.Before(c.keeper.cfg.Now()) {
			return 0
		}
	}

	// Each holder has a pause of its own.
	pauses := time.Duration(c.state.lastPause.Load()) * time.Duration(len(c.orders.CopyOn))
	return homes.ChooseCopyInterval(c.orders.Settings, pauses) - age
}

// renewCopy copies the volume and its companions as they are at one moment.
func (c *copyHolder) renewCopy(ctx context.Context) error {
	conn, disconnect := c.puller.connect(ctx)
	defer disconnect()

	members, err := c.findMembers(ctx, conn)
	if err != nil {
		return err
	}

	return withRound(ctx, conn, members, func(ctx context.Context, rd *round) error {
		if c.untilDue() > 0 { // a companion's round has done it
			return nil
		}

		if err := c.keeper.copying.lock(ctx); err != nil {
			return err
		}
		defer c.keeper.copying.unlock()

		err := rd.copyRunning(ctx)
		for _, m := range members { // all of them, however the round has ended
			abortErr := m.state.abortPasses(err)
			err = errors.Join(err, abortErr)
		}

		return err
	})
}

// findMembers returns the pullers for this volume and for those companions of which the node holds a copy.
func (c *copyHolder) findMembers(ctx context.Context, conn http.RoundTripper) (members []*puller, err error) {
	d, err := c.puller.describe(ctx, conn, false)
	if err != nil {
		return nil, err
	}

	ids := append(d.Companions, c.orders.ID)
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		if v := c.keeper.latestRecords()[id]; v.Home != c.orders.Home || !slices.Contains(v.CopyOn, c.orders.Node) {
			continue
		}

		a, err := c.keeper.currentAssignment(id)
		if err != nil {
			return nil, err
		}

		if a.holder != nil {
			members = append(members, a.holder.puller)
		}
	}

	return members, nil
}
