package takeover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/carry"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// A volume gets passes until one takes less than shortPass, and at most maxPasses.
	shortPass = 2 * time.Second
	maxPasses = 5
	// steadyTime is how long the members must be seen to run.
	steadyTime = 10 * time.Second
	// retryInterval is the pause before a step is tried or looked at again.
	retryInterval = 200 * time.Millisecond
	// callTimeout limits one try of a step that copies nothing, and copyTimeout one that does.
	callTimeout = 3 * time.Minute
	copyTimeout = 24 * time.Hour
	// copyPatience is how long a copy that fails is tried again. It covers a daemon's restart, and keeps a full disk
	// from lengthening the outage by the whole timeout.
	copyPatience = 30 * time.Second
	// maxCopies limits the volumes and images that are copied at a time.
	maxCopies = 8
)

// move brings a group to a side from wherever it stands. With discard, a move to Docker copies no data.
func (t *takeover) move(ctx context.Context, g *group, to fleet.Side, discard bool) error {
	if err := t.head(ctx, g, to, discard); err != nil {
		return err
	}

	if g.progress.Step == stepStopping {
		if err := t.stop(ctx, g); err != nil {
			return err
		}
	}
	if g.progress.Step == stepStarting {
		if err := t.start(ctx, g); err != nil {
			return err
		}
	}

	return t.settle(ctx, g)
}

// head sets a group on its way to a side. If it fails, whatever ran still does.
func (t *takeover) head(ctx context.Context, g *group, to fleet.Side, discard bool) error {
	now := g.progress
	if to == fleet.Shoal {
		discard = now.Discards // Docker's data is then older than Shoal's
	}

	switch {
	case now.To == to && now.Step != stepStopping:
		return nil
	case now.To == to:
		if now.Discards && !discard {
			if err := t.keepReplaced(ctx, g, to); err != nil {
				return err
			}
		}

		return t.advance(ctx, g, progress{to, stepStopping, discard})
	case now.Step == stepStopping: // the data has never left
		if err := t.cancelCopies(ctx, g, now.To); err != nil {
			return err
		}

		return t.advance(ctx, g, progress{to, stepStarting, now.Discards && to == fleet.Docker})
	}

	if g.isStored() { // a CI may have started a second copy, which keeps the passes out
		if err := t.stopSide(ctx, g, to); err != nil {
			return err
		}
	}

	if err := t.prepare(ctx, g, to, discard); err != nil {
		return err
	}

	// The stop that follows is in vain unless the other side answers.
	if err := t.stopSide(ctx, g, to); err != nil {
		return err
	}
	if !g.isStored() {
		if err := t.takeLastLook(ctx, g); err != nil {
			return err
		}
	}

	return t.advance(ctx, g, progress{to, stepStopping, discard})
}

// prepare does all that can be done while the other side serves.
func (t *takeover) prepare(ctx context.Context, g *group, to fleet.Side, discard bool) error {
	began := time.Now()
	if !g.isStored() {
		if err := t.carryImages(ctx, g); err != nil {
			return err
		}
	} else if !discard {
		if err := t.keepReplaced(ctx, g, to); err != nil {
			return err
		}
	}

	passAll := func() error {
		if discard {
			return nil
		}

		return t.eachVolume(ctx, g, func(ctx context.Context, v carry.Volume) error {
			return t.passUntilShort(ctx, v, to)
		})
	}

	firstPass := time.Now()
	if err := passAll(); err != nil {
		return err
	}
	if err := t.prepareMembers(ctx, g, to); err != nil {
		return err
	}
	if time.Since(firstPass) >= shortPass { // a small volume has gone on changing while the rest was copied
		if err := passAll(); err != nil {
			return err
		}
	}

	t.say("Copied while running: %s.", since(began))
	return nil
}

// keepReplaced copies the volumes that a way back to a side will replace. Theirs may be the only good state.
func (t *takeover) keepReplaced(ctx context.Context, g *group, side fleet.Side) error {
	var mu sync.Mutex
	return t.eachVolume(ctx, g, func(ctx context.Context, v carry.Volume) error {
		kept, err := t.carrier.Keep(ctx, v, side)
		mu.Lock()
		defer mu.Unlock()

		switch isForced := t.request.Force && side == t.request.side(); {
		case err != nil:
			return err
		case kept.LacksRoom && !isForced:
			return fmt.Errorf("there is no room to keep %s's files: make room, or move to %[1]s with --force", side)
		case kept.LacksRoom:
			t.say("Not kept, for lack of room: %s's files of %s on %s.", side, v.Name, v.Node)
		case kept.Name != "":
			t.say("Kept in %s on %s: %s.", side, v.Node, kept.Name)
		}

		return nil
	})
}

func (t *takeover) prepareMembers(ctx context.Context, g *group, to fleet.Side) error {
	var err error
	switch {
	case !g.isStored():
		err = t.carryImages(ctx, g) // again, since Shoal drops an image that no service has used for an hour
	case to == fleet.Docker:
		err = t.eachImage(ctx, g, func(ctx context.Context, m *member) error {
			return t.carrier.RestoreImage(ctx, m.Image, m.Carried)
		})
	default:
		return nil // an undo turns around, and Shoal still has everything
	}
	if err != nil {
		return err
	}

	return t.retryCopy(ctx, func(ctx context.Context) error {
		return t.eachKind(g, func(k kind, members []*member) error { return k.prepare(ctx, members, to) })
	})
}

func (t *takeover) carryImages(ctx context.Context, g *group) error {
	return t.eachImage(ctx, g, func(ctx context.Context, m *member) (err error) {
		m.Carried, err = t.carrier.CarryImage(ctx, m.Image, t.login(ctx, m))
		return err
	})
}

func (t *takeover) passUntilShort(ctx context.Context, v carry.Volume, to fleet.Side) error {
	for range maxPasses {
		began := time.Now()
		if err := t.carrier.Pass(ctx, v, to); err != nil || time.Since(began) < shortPass {
			return err
		}
	}

	return nil
}

// takeLastLook fails if Docker has changed since the group's plan. Else it notes what runs there, and which ports
// accept connections: no more is asked of the other side.
func (t *takeover) takeLastLook(ctx context.Context, g *group) error {
	var groups []*group
	err := t.retry(ctx, func(ctx context.Context) (err error) {
		groups, err = t.findGroups(ctx)
		return err
	})
	if err != nil {
		return err
	}

	i := slices.IndexFunc(groups, func(now *group) bool { return now.fingerprint() == g.fingerprint() })
	if i < 0 {
		return errChanged
	}

	for j, m := range g.Members {
		m.Running = min(m.Running, groups[i].Members[j].Running)
	}

	return t.retry(ctx, func(ctx context.Context) error { return t.notePorts(ctx, g) })
}

// stop stops the members, and hands their data over.
func (t *takeover) stop(ctx context.Context, g *group) error {
	to, began := g.progress.To, time.Now()
	if err := t.stopSide(ctx, g, to.Other()); err != nil {
		return err
	}

	stopped, began := since(began), time.Now()
	if err := t.stopSide(ctx, g, to); err != nil { // somebody may have started it since an earlier run
		return err
	}

	var err error
	if g.progress.Discards {
		err = t.cancelCopies(ctx, g, to.Other())
	} else {
		err = t.eachVolume(ctx, g, func(ctx context.Context, v carry.Volume) error {
			return t.carrier.Finish(ctx, v, to)
		})
	}
	if err != nil {
		return err
	}

	t.say("Stopped in %s: %s. Last pass: %s.", to.Other(), stopped, since(began))
	return t.advance(ctx, g, progress{to, stepStarting, g.progress.Discards && to == fleet.Docker})
}

func (t *takeover) stopSide(ctx context.Context, g *group, side fleet.Side) error {
	err := t.retry(ctx, func(ctx context.Context) error {
		if err := t.eachKind(g, func(k kind, members []*member) error {
			return k.stop(ctx, members, side)
		}); err != nil {
			return err
		}

		return t.checkStopped(ctx, g, side)
	})
	if err != nil {
		return fmt.Errorf("stopping in %s: %w", side, err)
	}

	return nil
}

func (t *takeover) checkStopped(ctx context.Context, g *group, side fleet.Side) error {
	return t.eachKind(g, func(k kind, members []*member) error { return k.checkStopped(ctx, members, side) })
}

func (t *takeover) cancelCopies(ctx context.Context, g *group, to fleet.Side) error {
	return t.eachVolume(ctx, g, func(ctx context.Context, v carry.Volume) error { return t.carrier.Cancel(ctx, v, to) })
}

// start starts the members, and waits until they have run for [steadyTime].
func (t *takeover) start(ctx context.Context, g *group) error {
	to, began := g.progress.To, time.Now()
	err := t.retry(ctx, func(ctx context.Context) error {
		return t.eachKind(g, func(k kind, members []*member) error { return k.start(ctx, members, to) })
	})
	if err != nil {
		return fmt.Errorf("starting in %s: %w", to, err)
	}

	var last string
	var steadySince time.Time
	for {
		running, err := t.checkServing(ctx, g, to)
		isLate := time.Since(began) >= t.request.Timeout
		switch {
		case errors.Is(err, errExposed):
			return err
		case err != nil && isLate:
			return fmt.Errorf("after %s in %s, %w", t.request.Timeout, to, err)
		case err != nil:
			steadySince = time.Time{}
		case running != last && isLate:
			return fmt.Errorf("after %s in %s, its tasks keep restarting", t.request.Timeout, to)
		case running != last || steadySince.IsZero():
			last, steadySince = running, time.Now()
		case time.Since(steadySince) >= steadyTime:
			t.say("Running in %s: %s.", to, formatDuration(steadySince.Sub(began)))
			return t.advance(ctx, g, progress{To: to, Step: stepDone})
		}

		if err := wait.Sleep(ctx, retryInterval); err != nil {
			return err
		}
	}
}

// checkServing fails unless the members run on one side alone, and their ports are as they were. Its result stays the
// same for as long as none of them restarts.
func (t *takeover) checkServing(ctx context.Context, g *group, side fleet.Side) (running string, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()

	err = t.eachKind(g, func(k kind, members []*member) error {
		found, err := k.checkRunning(ctx, members, side)
		running += found
		return err
	})
	if err != nil {
		return "", err
	}

	if err := t.checkPorts(ctx, g, side); err != nil {
		return "", err
	}

	return running, t.checkStopped(ctx, g, side.Other())
}

// settle ends a move. After one to Docker, nothing of the takeover is left but old data.
func (t *takeover) settle(ctx context.Context, g *group) error {
	to := g.progress.To
	err := t.retry(ctx, func(ctx context.Context) error {
		return t.eachKind(g, func(k kind, members []*member) error { return k.settle(ctx, members, to) })
	})
	if err != nil || to == fleet.Shoal {
		return err
	}

	if err := t.eachVolume(ctx, g, t.carrier.Release); err != nil {
		return err
	}

	return t.retry(ctx, func(ctx context.Context) error { return t.journal.remove(ctx, g) })
}

// errUnstored means that the journal may or may not have the next step. Nothing may be done on either belief.
var errUnstored = errors.New("storing the next step in Shoal failed")

func (t *takeover) advance(ctx context.Context, g *group, next progress) error {
	if err := t.retry(ctx, func(ctx context.Context) error { return t.journal.advance(ctx, g, next) }); err != nil {
		return fmt.Errorf("%w: %w", errUnstored, err)
	}

	g.progress = next
	return nil
}

func (t *takeover) eachVolume(ctx context.Context, g *group, do func(context.Context, carry.Volume) error) error {
	copies, ctx := errgroup.WithContext(ctx)
	copies.SetLimit(maxCopies)
	for _, v := range g.Volumes {
		copies.Go(func() error {
			if err := t.retryCopy(ctx, func(ctx context.Context) error { return do(ctx, v) }); err != nil {
				return fmt.Errorf("volume %s on %s: %w", v.Name, v.Node, err)
			}

			return nil
		})
	}

	return copies.Wait()
}

// eachImage calls do for the members that have an image.
func (t *takeover) eachImage(ctx context.Context, g *group, do func(context.Context, *member) error) error {
	copies, ctx := errgroup.WithContext(ctx)
	copies.SetLimit(maxCopies)
	for _, m := range g.Members {
		if m.Image.Name == "" {
			continue
		}

		copies.Go(func() error {
			if err := t.retryCopy(ctx, func(ctx context.Context) error { return do(ctx, m) }); err != nil {
				return fmt.Errorf("the image of %s: %w", m.Name, err)
			}

			return nil
		})
	}

	return copies.Wait()
}

// retry calls try until it succeeds, for as long as the request's timeout.
func (t *takeover) retry(ctx context.Context, try func(context.Context) error) error {
	return retry(ctx, t.request.Timeout, callTimeout, try)
}

func (t *takeover) retryCopy(ctx context.Context, try func(context.Context) error) error {
	return retry(ctx, min(t.request.Timeout, copyPatience), copyTimeout, try)
}

// retry calls try until it succeeds, or until patience has passed since its first failure. limit is the time for one
// call.
func retry(ctx context.Context, patience, limit time.Duration, try func(context.Context) error) error {
	var deadline time.Time
	for ctx.Err() == nil {
		tryCtx, cancel := context.WithTimeout(ctx, limit)
		err := try(tryCtx)
		cancel()
		if deadline.IsZero() {
			deadline = time.Now().Add(patience)
		}

		if err == nil || !time.Now().Before(deadline) || wait.Sleep(ctx, retryInterval) != nil {
			return err
		}
	}

	return context.Cause(ctx)
}

func since(began time.Time) string { return formatDuration(time.Since(began)) }

func formatDuration(d time.Duration) string {
	if d < 10*time.Second {
		return fmt.Sprintf("%.1f s", d.Seconds())
	}

	return fmt.Sprintf("%.0f s", d.Seconds())
}
