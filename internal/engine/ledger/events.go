package ledger

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/wait"
)

// subscriber queues events for one consumer, so that a slow consumer blocks no other.
type subscriber struct {
	mu         sync.Mutex
	queue      []engine.Event
	overflowed bool          // the queue filled up; no more events are added
	wake       chan struct{} // capacity 1
}

// Events implements engine.EventFeed.
func (l *Ledger) Events(ctx context.Context) <-chan engine.Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.subscribeLocked(ctx)
}

// Recall implements engine.EventFeed.
func (l *Ledger) Recall(ctx context.Context, since time.Time) ([]engine.Event, <-chan engine.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()

	// Event times never decrease, so l.past is sorted.
	first, _ := slices.BinarySearchFunc(l.past, since, func(e engine.Event, t time.Time) int {
		return e.Time.Compare(t)
	})
	return slices.Clone(l.past[first:]), l.subscribeLocked(ctx)
}

// Announce implements engine.EventFeed.
func (l *Ledger) Announce(e engine.Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.emit(e)
}

// subscribeLocked adds a subscriber and returns its channel. l.mu must be held.
func (l *Ledger) subscribeLocked(ctx context.Context) <-chan engine.Event {
	s := &subscriber{wake: make(chan struct{}, 1)}
	l.subs[s] = struct{}{}

	out := make(chan engine.Event)
	go func() {
		defer close(out)
		defer func() {
			l.mu.Lock()
			delete(l.subs, s)
			l.mu.Unlock()
		}()

		for {
			select {
			case <-s.wake:
			case <-ctx.Done():
				return
			}

			s.mu.Lock()
			batch, overflowed := s.queue, s.overflowed
			s.queue = nil
			s.mu.Unlock()

			for _, e := range batch {
				select {
				case out <- e:
				case <-ctx.Done():
					return
				}
			}

			if overflowed {
				return
			}
		}
	}()
	return out
}

// Report emits a container event that involves no state change, such as a signal.
func (l *Ledger) Report(c *Container, action string, attrs map[string]string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.emitContainer(c, action, attrs)
}

// ReportVolume emits a volume event.
func (l *Ledger) ReportVolume(name, action string, attrs map[string]string) {
	l.Announce(engine.Event{
		Type:       "volume",
		Action:     action,
		ID:         name,
		Attributes: attrs,
	})
}

func (l *Ledger) emitContainer(c *Container, action string, attrs map[string]string) {
	a := maps.Clone(c.Config.Labels)
	if a == nil {
		a = map[string]string{}
	}

	maps.Copy(a, attrs)
	a["name"], a["image"] = c.Name, c.Config.Image
	l.emit(engine.Event{
		Type:       "container",
		Action:     action,
		ID:         c.ID,
		Attributes: a,
	})
}

// emit timestamps e, retains it and queues it for all subscribers. l.mu must be held.
func (l *Ledger) emit(e engine.Event) {
	// Keep event times in order even if the wall clock is set back.
	e.Time = time.Now().Round(0)
	if e.Time.Before(l.lastEventTime) {
		e.Time = l.lastEventTime
	}

	l.lastEventTime = e.Time
	if len(l.past) == engine.MaxRetainedEvents {
		l.past = slices.Delete(l.past, 0, 1)
	}

	l.past = append(l.past, e)
	for s := range l.subs {
		s.mu.Lock()
		s.overflowed = s.overflowed || len(s.queue) == engine.MaxEventBacklog
		if !s.overflowed {
			s.queue = append(s.queue, e)
		}
		s.mu.Unlock()

		wait.Wake(s.wake)
	}
}
