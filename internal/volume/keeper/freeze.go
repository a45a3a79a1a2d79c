package keeper

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/containerd/errdefs"
)

var errFreezeTooShort = errors.New("listing the files and reading those that changed takes longer than containers " +
	"may be frozen: raise the volume's --freeze, keep a large database on XFS or btrfs, or copy its dumps")

// frozenRead reads one volume during a freeze.
type frozenRead struct {
	volume string
	limit  time.Duration
	read   func(context.Context) error
}

// frozenRounds holds the freezes that wait for further requests, by key.
type frozenRounds struct {
	mu      sync.Mutex
	waiting map[string]*frozenRound
}

type frozenRound struct {
	reads []frozenRead
	done  chan struct{}
	err   error // set before done is closed
}

// freezeTogether waits until it has been called members times with the key, and does all reads in one freeze. If one
// caller gives up before that, all fail.
func (k *Keeper) freezeTogether(ctx context.Context, key string, members int, read frozenRead) error {
	round, complete := k.rounds.join(key, members, read)
	if complete {
		round.err = k.freeze(ctx, round.reads...)
		close(round.done)
	}

	defer context.AfterFunc(ctx, func() { k.rounds.abandon(key, round) })()
	<-round.done
	return round.err
}

// freeze does the reads in one freeze, within the longest of their limits.
func (k *Keeper) freeze(ctx context.Context, reads ...frozenRead) error {
	var names []string
	var limit time.Duration
	for _, r := range reads {
		names = append(names, r.volume)
		limit = max(limit, r.limit)
	}

	err := k.cfg.Engine.FreezeVolumes(ctx, names, limit, func(ctx context.Context) error {
		for _, r := range reads {
			if err := r.read(ctx); err != nil {
				return err
			}
		}
		return nil
	})
	if errdefs.IsDeadlineExceeded(err) {
		return errFreezeTooShort
	}

	return err
}

func (f *frozenRounds) join(key string, members int, read frozenRead) (round *frozenRound, complete bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	round = f.waiting[key]
	if round == nil {
		round = &frozenRound{done: make(chan struct{})}
		f.waiting[key] = round
	}

	round.reads = append(round.reads, read)
	if len(round.reads) < members {
		return round, false
	}

	delete(f.waiting, key)
	return round, true
}

// abandon fails a round unless its freeze has begun.
func (f *frozenRounds) abandon(key string, round *frozenRound) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.waiting[key] == round {
		delete(f.waiting, key)
		round.err = errors.New("the copy of a volume of the same containers was canceled")
		close(round.done)
	}
}
