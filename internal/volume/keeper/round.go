package keeper

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// round brings the locked copies of companions, which have one home, to the same moment.
type round struct {
	conn    http.RoundTripper // to the home
	members []*puller
	passes  []treecopy.Pass // the last of each member
	at      time.Time       // when they were requested
}

// withRound locks the members' copies and calls f. The context of f also ends with the assignment of any member.
func withRound(
	ctx context.Context, conn http.RoundTripper, members []*puller, f func(context.Context, *round) error,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// Each companion begins rounds of its own, so all must lock in one order.
	slices.SortFunc(members, func(a, b *puller) int { return strings.Compare(a.orders.ID, b.orders.ID) })
	for _, m := range members {
		defer context.AfterFunc(m.lifetime, cancel)()
		if err := m.state.lockCopy(ctx); err != nil {
			return err
		}
		defer m.state.unlockCopy(m.orders)

		if m.lifetime.Err() != nil { // the copy may belong to another move by now
			return errNotReady
		}
	}

	return f(ctx, &round{conn: conn, members: members, passes: make([]treecopy.Pass, len(members))})
}

// copyRunning renews a holder's copies, while the volumes' containers may run.
func (rd *round) copyRunning(ctx context.Context) error {
	for _, m := range rd.members {
		// The room is checked even after a failure, since a lack of it lets another node take over.
		reuseErr := m.oldData.reuseAsCopy()
		roomErr := m.checkRoom(ctx, rd.conn)
		if err := errors.Join(reuseErr, roomErr); err != nil {
			return err
		}

		_ = m.state.prepareQuota(m.state.copy.Dir()) // see installCopy
	}

	lastPass, err := catchUp(func() error { return rd.pullAll(ctx, request{Kind: kindLive}) })
	if err != nil {
		return err
	}

	var pause time.Duration
	if slices.ContainsFunc(rd.passes, func(p treecopy.Pass) bool { return !p.Consistent }) {
		began := time.Now()
		frozen := request{Kind: kindFrozen, Round: rand.Text(), Members: len(rd.members)}
		if err := rd.pullAll(ctx, frozen); err != nil {
			// The longest limit of the round's volumes is the one that has run out.
			m := slices.MaxFunc(rd.members, func(a, b *puller) int {
				return cmp.Compare(a.orders.Settings.FreezeLimit(), b.orders.Settings.FreezeLimit())
			})
			return explainFreeze(err, lastPass, m.orders.Name, m.orders.Settings)
		}
		pause = time.Since(began)
	}

	for _, m := range rd.members {
		m.state.lastPause.Store(int64(pause))
	}
	return rd.commit(ctx)
}

// copyStopped makes a target's copies final with the last passes of a move.
func (rd *round) copyStopped(ctx context.Context) error {
	rd.members = slices.DeleteFunc(rd.members, (*puller).hasFinalCopy)
	if err := rd.pullAll(ctx, request{Kind: kindLast}); err != nil {
		return err
	}

	return rd.commit(ctx)
}

// commit makes the passes the copies' version. It begins only when all are in, so a home that dies leaves copies that
// fit together.
func (rd *round) commit(ctx context.Context) error {
	for i, m := range rd.members {
		v := treecopy.Version{
			Epoch: m.orders.Epoch,
			At:    rd.at,
			Size:  rd.passes[i].Size,
			Node:  m.orders.Node,
		}
		if m.orders.isTarget() {
			v = m.orders.finalVersion(v)
		}

		if err := m.state.copy.Commit(v); err != nil {
			return err
		}
	}

	for _, m := range rd.members {
		if err := m.state.copy.Settle(ctx); err != nil {
			return err
		}

		m.state.updateReport(func(report *cluster.VolumeReport) { report.CopyErr, report.DiskFault = "", false })
	}

	return nil
}

// pullAll pulls one pass for each member, side by side.
func (rd *round) pullAll(ctx context.Context, req request) error {
	// Frozen passes wait for each other. Others go on if one fails, because a pass that is cut costs a survey.
	g := new(errgroup.Group)
	if req.Kind == kindFrozen {
		g, ctx = errgroup.WithContext(ctx)
	}

	for i, m := range rd.members {
		if i == 0 {
			rd.at = m.keeper.cfg.Now().UTC()
		}

		g.Go(func() (err error) {
			rd.passes[i], err = m.pull(ctx, rd.conn, req)
			return err
		})
	}

	return g.Wait()
}
