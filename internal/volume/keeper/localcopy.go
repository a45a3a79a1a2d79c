package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/volume/treecopy"
)

// maxFreezeAttempts is how often a copy that somebody waits for tries its freeze. A single freeze can fail because of
// a burst of writes, a busy machine, or a container that is just starting or ending.
const maxFreezeAttempts = 4

// localCopy is a copy of one of the node's own volumes, for a preview, a checkpoint or a backup.
type localCopy struct {
	state    *volumeState // its locked copy receives the data
	original orders
	source   treecopy.Source
	size     int64         // as of the last pass
	froze    time.Duration // how long the last frozen pass has read
}

// copyTogether fills the copies while the containers run, and completes them in one freeze. It returns the swarm time
// of that freeze. round must be unique to the call.
func (k *Keeper) copyTogether(ctx context.Context, round string, copies []*localCopy) (at time.Time, err error) {
	for attempt := 1; ; attempt++ {
		lastPass, err := catchUp(func() error { return k.pullAll(ctx, "", copies) })
		if err != nil {
			return at, err
		}

		at = k.cfg.Now()
		err = k.pullAll(ctx, round, copies)

		// If even the pass before has taken longer than the limit, another freeze would only be another outage.
		largest := slices.MaxFunc(copies, func(a, b *localCopy) int { return cmp.Compare(a.size, b.size) }).original
		isTooLarge := errors.Is(err, errFreezeTooShort) && lastPass >= largest.Settings.FreezeLimit()
		if err == nil || isTooLarge || isFull(err) || attempt == maxFreezeAttempts {
			return at, explainFreeze(err, lastPass, largest.Name, largest.Settings)
		}
		if err := wait.Sleep(ctx, time.Duration(attempt-1)*checkInterval); err != nil {
			return at, err
		}
	}
}

// copyIfBrief is [Keeper.copyTogether] for copies that nobody has asked for. It decides before it copies anything
// whether the pause will fit the limit, and it does not try again after a pause that was too short.
func (k *Keeper) copyIfBrief(ctx context.Context, round string, copies []*localCopy) (at time.Time, err error) {
	var limit, expected time.Duration
	for _, c := range copies {
		limit = max(limit, c.original.Settings.FreezeLimit())
	}

	tooLong := fmt.Errorf("it would pause the containers for more than %s", limit)
	for _, c := range copies {
		pause, err := c.source.EstimateFreeze(ctx)
		if err != nil {
			return at, err
		}

		expected += pause
		if expected >= limit {
			return at, tooLong
		}
	}

	// The freeze has to save what was written since the last pass began, so a long pass gets a second.
	began := k.cfg.Uptime()
	err = k.pullAll(ctx, "", copies)
	if err == nil && k.cfg.Uptime()-began >= limit {
		err = k.pullAll(ctx, "", copies)
	}
	if err != nil {
		return at, err
	}

	for attempt := 1; ; attempt++ {
		at = k.cfg.Now()
		err = k.pullAll(ctx, round, copies)
		if errors.Is(err, errFreezeTooShort) {
			return at, tooLong
		}
		if err == nil || isFull(err) || attempt == maxFreezeAttempts {
			return at, err
		}
	}
}

// pullAll gives each copy one pass. If round is set, the passes share one freeze.
func (k *Keeper) pullAll(ctx context.Context, round string, copies []*localCopy) error {
	passes, ctx := errgroup.WithContext(ctx)
	for _, c := range copies {
		source := c.source
		if round != "" {
			source.Freeze = func(ctx context.Context, read func(context.Context) error) error {
				// Only the read is timed, since a freeze may first wait for that of another volume.
				timedRead := func(ctx context.Context) error {
					began := time.Now()
					defer func() { c.froze = time.Since(began) }()
					return read(ctx)
				}
				part := frozenRead{c.original.Name, c.original.Settings.FreezeLimit(), timedRead}
				_, err := k.freezeTogether(ctx, round, len(copies), part)
				return err
			}
		}

		passes.Go(func() error {
			pass, err := c.state.pullLocally(ctx, source)
			c.size = cmp.Or(pass.Size, c.size)
			return err
		})
	}
	return passes.Wait()
}

// explainLackOfRoom words the error of a full disk for a local copy. It passes other errors on.
func explainLackOfRoom(err error) error {
	if !isFull(err) {
		return err
	}
	if lack, ok := errors.AsType[*roomError](err); ok {
		return fmt.Errorf("the disk has no room for a copy: %s. See 'shoal system df' there", lack.detail)
	}
	return errors.New("the disk has no room to finish the copy: see 'shoal system df' there")
}
