package keeper

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/volume/homes"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// errFreezeTooShort arises on the home and reaches a holder in a pass. Do not reword it: see [treecopy.SourceError].
const errFreezeTooShort = treecopy.SourceError("listing the files and reading those that changed takes longer than " +
	"containers may be frozen: raise the volume's --freeze, keep a large database on XFS or btrfs, or copy its dumps")

// maxFreezeBackoff lets a freeze wait about 2.5 s in all for a container to start or end.
const maxFreezeBackoff = 2 * time.Second

// freezeError is an [errFreezeTooShort] whose text has the volume's figures, and the command that helps.
type freezeError struct{ text string }

func (e freezeError) Error() string { return e.text }
func (freezeError) Unwrap() error   { return errFreezeTooShort }

// explainFreeze turns an [errFreezeTooShort] into a proposal, and returns other errors as they are. lastPass is how
// long the pass before the freeze took. It read the same files, so it is an estimate of the pause.
func explainFreeze(err error, lastPass time.Duration, volume string, s cluster.VolumeSettings) error {
	if !errors.Is(err, errFreezeTooShort) {
		return err
	}

	needed := "a longer pause"
	if lastPass > s.FreezeLimit()+time.Second {
		needed = "a pause of roughly " + lastPass.Round(time.Second).String()
	}
	return freezeError{fmt.Sprintf("the containers of %s may be paused for %s, but a snapshot needs %s. %s",
		volume, s.FreezeLimit(), needed, homes.AdviseOnFreeze(volume, s, lastPass))}
}

// frozenRead reads one volume during a freeze.
type frozenRead struct {
	volume string
	limit  time.Duration
	read   func(context.Context) error
}

// pendingFreezes holds the freezes that wait for further requests of their round.
type pendingFreezes struct {
	mu      sync.Mutex
	byRound map[string]*sharedFreeze
}

// sharedFreeze is the one freeze for all passes of a round.
type sharedFreeze struct {
	reads []frozenRead
	done  chan struct{}

	// These are set before done is closed.
	took time.Duration
	err  error
}

// freezeTogether waits until it has been called members times for a round, and does all reads in one freeze. If one
// caller gives up before that, all fail. It returns how long the freeze took.
func (k *Keeper) freezeTogether(
	ctx context.Context, round string, members int, read frozenRead,
) (time.Duration, error) {
	shared, complete := k.freezes.join(round, members, read)
	if complete {
		began := k.cfg.Uptime()
		shared.err = k.freeze(ctx, shared.reads...)
		shared.took = k.cfg.Uptime() - began
		close(shared.done)
	}

	defer context.AfterFunc(ctx, func() { k.freezes.abandon(round, shared) })()
	<-shared.done
	return shared.took, shared.err
}

// freeze does the reads in one freeze, within the longest of their limits.
func (k *Keeper) freeze(ctx context.Context, reads ...frozenRead) error {
	var names []string
	var limit time.Duration
	for _, r := range reads {
		names = append(names, r.volume)
		limit = max(limit, r.limit)
	}

	hasBegun := false
	readAll := func(ctx context.Context) error {
		hasBegun = true
		for _, r := range reads {
			if err := r.read(ctx); err != nil {
				return err
			}
		}
		return nil
	}

	// A container that is starting or has just crashed has the volume mounted, but no processes to freeze. Leaving it out
	// would let it start during the read.
	err := k.cfg.Engine.FreezeVolumes(ctx, names, limit, readAll)
	for backoff := minBackoff; errdefs.IsNotFound(err) && !hasBegun && backoff < maxFreezeBackoff; backoff *= 2 {
		if err := wait.Sleep(ctx, backoff); err != nil {
			return err
		}
		err = k.cfg.Engine.FreezeVolumes(ctx, names, limit, readAll)
	}

	if errdefs.IsDeadlineExceeded(err) {
		return errFreezeTooShort
	}

	return err
}

// join adds a read to the round's freeze, and reports whether that now has those of all members.
func (f *pendingFreezes) join(round string, members int, read frozenRead) (shared *sharedFreeze, complete bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	shared = f.byRound[round]
	if shared == nil {
		shared = &sharedFreeze{done: make(chan struct{})}
		f.byRound[round] = shared
	}

	shared.reads = append(shared.reads, read)
	if len(shared.reads) < members {
		return shared, false
	}

	delete(f.byRound, round)
	return shared, true
}

// abandon fails a freeze unless it has begun.
func (f *pendingFreezes) abandon(round string, shared *sharedFreeze) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.byRound[round] == shared {
		delete(f.byRound, round)
		shared.err = errors.New("the copy of a volume of the same containers was canceled")
		close(shared.done)
	}
}
