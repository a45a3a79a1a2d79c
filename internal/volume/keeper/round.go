package keeper

import (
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

// round brings locked copies from one home to a common version.
type round struct {
	home    http.RoundTripper
	members []*role
	passes  []treecopy.Pass // the last of each member
	at      time.Time       // when they were requested
}

// withRound locks the members' copies and calls f. Its context ends with the role of any of them.
func (r *role) withRound(home http.RoundTripper, members []*role, f func(context.Context, *round) error) error {
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()

	slices.SortFunc(members, func(a, b *role) int { return strings.Compare(a.ID, b.ID) })
	for _, m := range members {
		defer context.AfterFunc(m.ctx, cancel)()
		if err := m.lockCopy(ctx); err != nil {
			return err
		}
		defer m.unlockCopy()

		if m.ctx.Err() != nil { // the copy may belong to another move by now
			return errNotReady
		}
	}

	return f(ctx, &round{home: home, members: members, passes: make([]treecopy.Pass, len(members))})
}

// copyRunning copies volumes whose containers may run.
func (rd *round) copyRunning(ctx context.Context) error {
	for _, m := range rd.members {
		if err := errors.Join(m.recycleAside(), m.checkRoom(ctx, rd.home)); err != nil {
			return err
		}

		_ = m.prepareQuota(m.copy.Dir()) // see installCopy
	}

	_, err := catchUp(func() error { return rd.pullAll(ctx, request{Kind: kindLive}) })
	if err == nil && slices.ContainsFunc(rd.passes, func(p treecopy.Pass) bool { return !p.Consistent }) {
		err = rd.pullAll(ctx, request{Kind: kindFrozen, Round: rand.Text(), Members: len(rd.members)})
	}
	if errorText(err) == errFreezeTooShort.Error() { // it has travelled as text
		return errFreezeTooShort
	}
	if err != nil {
		return err
	}

	return rd.commit(ctx)
}

// copyStopped pulls the last passes of a move.
func (rd *round) copyStopped(ctx context.Context) error {
	rd.members = slices.DeleteFunc(rd.members, (*role).hasFinalCopy) // the managers may rely on those already
	if err := rd.pullAll(ctx, request{Kind: kindLast}); err != nil {
		return err
	}

	return rd.commit(ctx)
}

// commit begins only when all passes are in, so a home that dies leaves copies that fit together.
func (rd *round) commit(ctx context.Context) error {
	for i, m := range rd.members {
		v := treecopy.Version{Epoch: m.Epoch, At: rd.at, Size: rd.passes[i].Size}
		if m.isTarget() {
			v = m.finalVersion(v)
		}

		if err := m.copy.Commit(v); err != nil {
			return err
		}
	}

	for _, m := range rd.members {
		if err := m.copy.Settle(ctx); err != nil {
			return err
		}

		m.updateReport(func(report *cluster.VolumeReport) { report.CopyErr, report.DiskFault = "", false })
	}

	return nil
}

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
			rd.passes[i], err = m.pull(ctx, rd.home, req)
			return err
		})
	}

	return g.Wait()
}
