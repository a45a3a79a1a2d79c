package keeper

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// The files in a holding's directory.
const (
	copyDirName    = "copy"
	restoreDirName = "restore"
	indexesDirName = "indexes" // one directory for each node that pulls from this one
	notesFileName  = "notes.json"
	notesFormat    = durable.Format(1)
)

// notes holds what a node must remember of a volume even when it has none of its data.
type notes struct {
	// Held is the last epoch in which the node was the home, and Left the last whose data it has put aside.
	Held uint64 `json:",omitempty"`
	Left uint64 `json:",omitempty"`
	// LeftFor is the node that was the home when the data was put aside.
	LeftFor string `json:",omitempty"`
	// Settings are those of the home's volume.
	volume.Settings
}

// holding is a node's part in one volume, for as long as it has any.
type holding struct {
	keeper *Keeper
	id     string
	dir    string
	log    *slog.Logger

	notesMu sync.Mutex

	copyMu semaphore
	copy   *treecopy.Copy // nil until it is opened

	sizeMu      semaphore
	size        int64
	sizeExpires time.Time

	received atomic.Int64 // bytes, since the last move began
	lastExec string       // the latest command before a backup

	// Keeper.mu guards the rest.
	role   *role
	report cluster.VolumeReport
}

// role is a holding under one version of the volume's record.
type role struct {
	*holding
	protocol.Volume

	ctx    context.Context // canceled when a record changes the node's duties
	cancel context.CancelFunc

	noted   bool  // the notes have this epoch
	problem error // why the disk does not agree with the record; guarded by Keeper.mu
}

func newHolding(k *Keeper, v protocol.Volume) *holding {
	return &holding{
		keeper: k,
		id:     v.ID,
		dir:    filepath.Join(k.store.CopiesDir(), v.ID),
		log:    k.cfg.Log.With("volume", v.Name),
		copyMu: make(semaphore, 1),
		sizeMu: make(semaphore, 1),
		report: v.Reports[k.cfg.NodeID],
	}
}

// sameDuties reports whether work under the record a may go on under b.
func sameDuties(a, b protocol.Volume) bool {
	sameMove := a.Moving == b.Moving ||
		a.Moving != nil && b.Moving != nil && a.Moving.ID == b.Moving.ID && a.Moving.Step == b.Moving.Step

	return sameMove && a.ID == b.ID && a.Epoch == b.Epoch && a.Home == b.Home && a.HomeAddr == b.HomeAddr &&
		a.Lease == b.Lease && a.InUse == b.InUse && a.LostAt.Equal(b.LostAt) &&
		a.Settings == b.Settings && slices.Equal(a.CopyOn, b.CopyOn)
}

// run plays one role after the other, until the node has none.
func (h *holding) run(ctx context.Context) {
	for r := h.nextRole(ctx); r != nil; r = h.nextRole(ctx) {
		r.play()
	}
}

func (h *holding) nextRole(ctx context.Context) *role {
	k := h.keeper
	k.mu.Lock()
	defer k.mu.Unlock()

	v, ok := k.assigned[h.id]
	if !ok || ctx.Err() != nil {
		delete(k.holdings, h.id)
		signal(k.reassigned)
		return nil
	}

	h.role = &role{holding: h, Volume: v, problem: errNotReady}
	h.role.ctx, h.role.cancel = context.WithCancel(ctx)
	return h.role
}

// play keeps the disk in line with the record and, from the first time that it is, runs the role's other duties.
func (r *role) play() {
	// The lease ends last: a backup can take longer to clean up than a lease lasts.
	var leasing, duties sync.WaitGroup
	leaseCtx, endLease := context.WithCancel(context.WithoutCancel(r.ctx))
	defer leasing.Wait()
	defer endLease()
	defer duties.Wait()

	started := false
	for backoff := minBackoff; ; backoff = min(2*backoff, checkInterval) {
		err := r.reconcile()
		switch {
		case isFull(err) && (r.Moving != nil || !r.isHome()):
			err = errors.Join(err, r.freeSpace())
		case !started && r.isHome() && r.Moving == nil:
			r.reserveSpace()
		}

		r.setProblem(err)
		if err == nil && !started {
			started = true
			r.startDuties(&duties)
			if r.isHome() && r.Lease != "" {
				leasing.Go(func() { r.renewLeases(leaseCtx) })
			}
		}

		if !sleep(r.ctx, backoff) {
			return
		}
	}
}

func (r *role) startDuties(duties *sync.WaitGroup) {
	switch {
	case r.isTarget():
		duties.Go(r.receiveMove)
	case r.keepsCopy():
		duties.Go(r.keepCopy)
	case r.isHome() && r.Moving == nil && r.Settings.Backup.Place != "":
		duties.Go(r.keepBackups)
	}
}

func (r *role) setProblem(err error) {
	r.keeper.mu.Lock()
	defer r.keeper.mu.Unlock()

	if err != nil && r.ctx.Err() == nil && errorText(err) != errorText(r.problem) {
		r.log.Warn("cannot bring the volume in line with its record", "error", err)
	}

	r.problem = err
}

// during returns a context that ends with ctx, and at the very moment when the role does.
func (r *role) during(ctx context.Context) (context.Context, context.CancelFunc) {
	both, cancel := context.WithCancel(r.ctx)
	stop := context.AfterFunc(ctx, cancel)
	return both, func() { stop(); cancel() }
}

func (r *role) isHome() bool   { return r.Home == r.keeper.cfg.NodeID }
func (r *role) isTarget() bool { return r.Moving != nil && r.Moving.To == r.keeper.cfg.NodeID }

func (r *role) keepsCopy() bool {
	return !r.isHome() && slices.Contains(r.CopyOn, r.keeper.cfg.NodeID)
}

func (r *role) atLastStep() bool { return r.Moving != nil && r.Moving.Step == cluster.StepLast }

func (h *holding) readNotes() (n notes, err error) {
	err = notesFormat.Read(filepath.Join(h.dir, notesFileName), &n)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return n, fmt.Errorf("%w; the file holds no data and can be removed", err)
	}
	return n, nil
}

// updateNotes writes the notes if change reports that it has changed them.
func (h *holding) updateNotes(change func(*notes) bool) error {
	h.notesMu.Lock()
	defer h.notesMu.Unlock()

	n, err := h.readNotes()
	if err != nil || !change(&n) {
		return err
	}
	if err := durable.MkdirAll(h.dir, 0o700); err != nil {
		return err
	}

	return notesFormat.Write(filepath.Join(h.dir, notesFileName), n)
}

// lockCopy opens the node's copy for one user at a time, who must call unlockCopy.
func (r *role) lockCopy(ctx context.Context) (err error) {
	if err := r.copyMu.lock(ctx); err != nil {
		return err
	}

	if r.copy == nil {
		r.copy, err = treecopy.OpenCopy(filepath.Join(r.dir, copyDirName))
	}
	if err != nil {
		r.copy = nil
		r.copyMu.unlock()
		return fmt.Errorf("cannot open the copy, which is made again if you remove it: %w", err)
	}

	return nil
}

// unlockCopy also reports the version that the copy has now.
func (r *role) unlockCopy() {
	defer r.copyMu.unlock()

	var v treecopy.Version
	if r.copy != nil && r.copy.Version != nil && !r.isHome() {
		v = *r.copy.Version
	}

	r.updateReport(func(report *cluster.VolumeReport) {
		report.CopyEpoch, report.CopiedAt = v.Epoch, v.At
		if !r.isHome() {
			report.Size = v.Size
		}
	})
}
