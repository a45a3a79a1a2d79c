package keeper

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
)

// A start copy shows a service's volumes as its old task has left them. It is prepared like a checkpoint while that task
// runs, and gets its last pass when the new task is about to start. It counts only for as long as nothing but the new
// tasks has mounted the volumes, and so it does not outlast the daemon.

// maxStartDelay is how long the start of a task waits for the last pass.
const maxStartDelay = time.Second

var (
	errStartCameFirst = fmt.Errorf("it would have delayed the start by more than %s", maxStartDelay)
	errOtherUser      = errors.New("another container has used the volume")
	errDaemonRestart  = errors.New("the node's daemon has restarted")
)

// startCopy connects the starts of a service's new tasks with the job that keeps its start copy.
type startCopy struct {
	service string // its ID

	// isDue is closed at the first start, and delay ends when that start may go on. The cause of delay is
	// context.Canceled if the last pass is complete.
	isDue    chan struct{}
	delay    context.Context
	endDelay context.CancelCauseFunc
	// isSpoiled is signaled if another container has mounted a volume. Its capacity is 1.
	isSpoiled chan struct{}

	mu         sync.Mutex
	firstTask  string
	expected   map[string]bool      // the announced containers
	hasMounted map[volumeMount]bool // nil until the last pass
}

type volumeMount struct{ volume, container string }

// updateStartCopiesLocked follows the records at once, because a task of the same frame may start before any job does.
func (k *Keeper) updateStartCopiesLocked() {
	next := map[string]*startCopy{}
	for _, v := range k.records {
		for _, c := range v.Checkpoints {
			if c.BeforeStartOf == "" || c.Node != k.cfg.NodeID || next[c.ID] != nil {
				continue
			}

			s := k.startCopies[c.ID]
			if s == nil {
				s = &startCopy{service: c.BeforeStartOf, isDue: make(chan struct{}), isSpoiled: make(chan struct{}, 1)}
				s.delay, s.endDelay = context.WithCancelCause(context.Background())
				s.expected = map[string]bool{}
			}
			next[c.ID] = s
		}
	}
	k.startCopies = next
}

// AnnounceStart completes the start copy of a task's service, if it is to have one and this is its first new task. It
// returns within [maxStartDelay].
func (k *Keeper) AnnounceStart(ctx context.Context, t *cluster.Task, containerID string) {
	k.mu.Lock()
	copies := k.startCopies
	k.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, k.maxStartDelay)
	defer cancel()

	for _, s := range copies {
		if s.service != t.ServiceID {
			continue
		}

		s.announce(t.ID, containerID)
		select {
		case <-s.delay.Done():
		case <-ctx.Done():
			s.endDelay(errStartCameFirst)
		}
	}
}

func (s *startCopy) announce(task, container string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.expected[container] = true
	if s.firstTask == "" {
		s.firstTask = task
		close(s.isDue)
	}
}

// isStartCopy reports whether a checkpoint of this node is a start copy.
func (k *Keeper) isStartCopy(checkpointID string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.startCopies[checkpointID] != nil
}

// noteMount spoils the copy unless the mount belongs to an announced start. A second mount by the same container comes
// from a copy of files into it.
func (s *startCopy) noteMount(m volumeMount) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.hasMounted == nil { // the last pass will see what it writes
		return
	}
	if !s.expected[m.container] || s.hasMounted[m] {
		wait.Wake(s.isSpoiled)
	}
	s.hasMounted[m] = true
}

// keepStartCopy takes and guards a start copy until ctx is done. It reports why there is none, and then deletes it.
func (k *Keeper) keepStartCopy(ctx context.Context, parts []wantedCheckpoint) {
	k.mu.Lock()
	s := k.startCopies[parts[0].ID]
	k.mu.Unlock()
	if s == nil { // the record is gone
		return
	}

	err := k.guardStartCopy(ctx, s, parts)
	s.endDelay(err)
	if ctx.Err() != nil {
		return
	}

	for _, c := range parts {
		c.volume.log.Info("a failed release cannot take this volume's data back by itself", "reason", err)
		c.report(cluster.CheckpointReport{ID: c.ID}, err)
	}
}

// guardStartCopy returns only when the copy is of no use any more.
func (k *Keeper) guardStartCopy(ctx context.Context, s *startCopy, parts []wantedCheckpoint) error {
	for _, c := range parts {
		if c.volume.currentReport().Checkpoint(c.ID).ID != "" {
			return errDaemonRestart
		}
		if err := k.store.CheckReplaceable(c.volume.name); err != nil {
			return err
		}

		stop, err := k.store.WatchMounts(c.volume.name, func(container string) {
			s.noteMount(volumeMount{c.volume.name, container})
		})
		if err != nil {
			return err
		}
		defer stop()
	}

	fill := func(ctx context.Context, _ string, copies []*localCopy) (time.Time, error) {
		return k.fillStartCopy(ctx, s, copies)
	}
	if err := k.copyParts(ctx, parts, fill); err != nil {
		return err
	}

	for _, c := range parts {
		c.report(cluster.CheckpointReport{ID: c.ID, Task: s.firstTask}, nil)
	}

	select {
	case <-s.isSpoiled:
		return errOtherUser
	case <-ctx.Done():
		return ctx.Err()
	}
}

// fillStartCopy waits for the first new task, and makes the last pass. The task need not wait for the commit.
func (k *Keeper) fillStartCopy(ctx context.Context, s *startCopy, copies []*localCopy) (at time.Time, err error) {
	select {
	case <-s.isDue:
	case <-ctx.Done():
		return at, ctx.Err()
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.delay, cancel)()

	var names []string
	for _, c := range copies {
		names, c.source.Still = append(names, c.original.Name), true
	}

	// The old container's mounts end a moment after its exit is reported.
	err = errOtherUser
	for errors.Is(err, errOtherUser) && ctx.Err() == nil {
		err = k.store.WithMounts(names, s.beginGuarding)
		if err != nil {
			_ = wait.Sleep(ctx, minBackoff/4) // the loop's condition sees its error
		}
	}
	if err == nil {
		at, err = k.cfg.Now(), k.pullAll(ctx, "", copies)
	}

	// Whichever comes first counts: the end of the pass, or that of the task's patience.
	s.endDelay(err)
	if cause := context.Cause(s.delay); !errors.Is(cause, context.Canceled) && !errors.Is(err, errOtherUser) {
		return at, cause
	}
	return at, err
}

// beginGuarding starts to count mounts, unless containers still have the volumes.
func (s *startCopy) beginGuarding(mounted []string) error {
	if len(mounted) > 0 {
		return errOtherUser
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.hasMounted = map[volumeMount]bool{}
	return nil
}
