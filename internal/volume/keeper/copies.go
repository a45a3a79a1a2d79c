package keeper

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster"
)

// quietFailures is the number of failed copies in a row that are not reported. The home may be a moment behind.
const quietFailures = 2

const (
	maxParallelCopies = 4
	// After a freeze that was too short, containers run for at least restFactor times as long.
	restFactor = 5
)

// keepCopy renews the node's copy at the volume's interval, until the role ends.
func (r *role) keepCopy() {
	if r.lockCopy(r.ctx) == nil { // errors come up again in the first round
		_ = errors.Join(r.copy.Rollback(), r.recycleAside())
		r.unlockCopy()
	}

	if !r.LostAt.IsZero() || r.Closed() {
		return
	}

	for failures := 0; sleep(r.ctx, r.untilDue()); {
		err := r.renewCopy()
		if err == nil || r.ctx.Err() != nil {
			failures = 0
			sleep(r.ctx, checkInterval) // rounds may take longer than the interval, and containers must run too
			continue
		}

		failures++
		stalled := errors.Is(err, errFreezeTooShort)
		if stalled || failures > quietFailures {
			r.log.Warn("cannot copy the volume", "error", err)
			r.updateReport(func(report *cluster.VolumeReport) {
				report.CopyErr, report.DiskFault = errorText(err), isDiskFault(err)
			})
		}

		backoff := checkInterval / 2
		if stalled {
			backoff = restFactor * r.Settings.FreezeLimit()
		}

		sleep(r.ctx, max(backoff, min(backoff<<min(failures-1, 12), r.Settings.CopyInterval())))
	}
}

// isDiskFault reports whether another node might succeed. The home's errors arrive as text, and never match.
func isDiskFault(err error) bool {
	errno, _ := errors.AsType[unix.Errno](err)
	return isFull(err) || slices.Contains([]unix.Errno{unix.EIO, unix.EROFS, unix.EDQUOT, unix.ENOTSUP}, errno)
}

// untilDue returns the time left until the next copy.
func (r *role) untilDue() time.Duration {
	report := r.currentReport()
	age := r.keeper.cfg.Now().Sub(report.CopiedAt)
	if report.CopyEpoch != r.Epoch || age < -time.Minute {
		return 0
	}

	return r.Settings.CopyInterval() - age
}

// renewCopy copies the volume and its companions as they are at one moment.
func (r *role) renewCopy() error {
	home, disconnect := r.connect()
	defer disconnect()

	members, err := r.findMembers(home)
	if err != nil {
		return err
	}

	return r.withRound(home, members, func(ctx context.Context, rd *round) error {
		if r.untilDue() > 0 { // a companion's round has done it
			return nil
		}

		if err := r.keeper.copying.lock(ctx); err != nil {
			return err
		}
		defer r.keeper.copying.unlock()

		err := rd.copyRunning(ctx)
		for _, m := range members {
			err = errors.Join(err, m.abortPasses(err))
		}

		return err
	})
}

// findMembers returns the roles for this volume and for the companions that the node copies.
func (r *role) findMembers(home http.RoundTripper) (members []*role, err error) {
	d, err := r.describe(r.ctx, home, false)
	if err != nil {
		return nil, err
	}

	ids := append(d.Companions, r.ID)
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		if v := r.keeper.assignments()[id]; v.Home != r.Home || !slices.Contains(v.CopyOn, r.keeper.cfg.NodeID) {
			continue
		}

		m, err := r.keeper.currentRole(id)
		if err != nil {
			return nil, err
		}

		if m.keepsCopy() && !m.isTarget() {
			members = append(members, m)
		}
	}

	return members, nil
}
