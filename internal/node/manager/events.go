package manager

import (
	"cmp"
	"context"
	"maps"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/events"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/engine"
)

// publishEvents turns changes of the records into Docker events, on every manager. It first waits for the replica to
// catch up, so that replaying the log at startup produces no events.
func (m *Manager) publishEvents(ctx context.Context, report func(engine.Event)) error {
	for {
		index, err := m.readIndex(ctx)
		if err == nil && m.store.WaitIndex(ctx, index) == nil {
			break
		}

		select {
		case <-ctx.Done():
			return nil
		case <-time.After(100 * time.Millisecond): // an election may be under way
		}
	}

	w := m.watchForEvents()
	defer w.Close()

	for {
		changes, _, err := w.Next(ctx)
		if err != nil {
			return nil // shutting down
		}

		for _, c := range changes {
			if e, ok := swarmEvent(c); ok {
				report(e)
			}

			for _, e := range jobRunEvents(c) {
				report(e)
			}
		}
	}
}

// watchForEvents returns the watcher of publishEvents, starting it on the first call. Call it as soon as the replica is
// known to have caught up: only later changes become events.
func (m *Manager) watchForEvents() *store.Watcher {
	m.eventsOnce.Do(func() {
		w, _ := m.store.Watch()
		m.events.Store(w)
	})

	return m.events.Load()
}

// ensureEvents makes a manager that has just started watch for events before it accepts a write. If it cannot catch up
// in time, the write goes ahead without an event here.
func (m *Manager) ensureEvents(ctx context.Context) {
	if m.events.Load() != nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, quorumProbeTimeout)
	defer cancel()

	_ = m.readBarrier(ctx) // starts the watcher if it succeeds
}

// swarmEvent returns the Docker event for a change, or false if Docker has none.
func swarmEvent(c store.Event) (engine.Event, bool) {
	e := engine.Event{
		ID:         c.ID,
		Scope:      "swarm",
		Action:     string(events.ActionUpdate),
		Attributes: map[string]string{},
	}

	record := c.New
	switch {
	case c.Reset:
		return e, false
	case c.New == nil:
		e.Action = string(events.ActionRemove)
		record = c.Old
	case c.Old == nil:
		e.Action = string(events.ActionCreate)
	}

	_, e.Stack = cluster.SubjectOf(record)
	e.IsCommon = visible.IsCommon(record)

	a := eventAttributes(e.Attributes)
	switch record := record.(type) {
	case *cluster.Node:
		e.Type = string(events.NodeEventType)
		a["name"] = cmp.Or(record.Spec.Name, record.Description.Hostname)

		if old, _ := c.Old.(*cluster.Node); old != nil && c.New != nil {
			a.addNodeChanges(old, record)
		}
	case *cluster.Service:
		e.Type = string(events.ServiceEventType)
		a["name"] = record.Spec.Name
		if old, _ := c.Old.(*cluster.Service); old != nil && c.New != nil {
			if !maps.Equal(old.Pulled, record.Pulled) { // a proof is written alone, and no client sees it
				return e, false
			}

			a.addServiceChanges(old, record)
		}
	case *cluster.Network:
		e.Type = string(events.NetworkEventType)
		a["name"] = record.Spec.Name
	case *cluster.Secret:
		e.Type = string(events.SecretEventType)
		a["name"] = record.Spec.Name
	case *cluster.Config:
		e.Type = string(events.ConfigEventType)
		a["name"] = record.Spec.Name
	default:
		return e, false
	}

	return e, true
}

// eventAttributes holds an event's attributes. A changed value appears as KEY.old and KEY.new.
type eventAttributes map[string]string

func (a eventAttributes) addIfChanged(key, old, cur string) {
	if old != cur {
		a[key+".old"], a[key+".new"] = old, cur
	}
}

func (a eventAttributes) addNodeChanges(old, cur *cluster.Node) {
	a.addIfChanged("availability", string(old.Spec.Availability), string(cur.Spec.Availability))
	a.addIfChanged("role", string(old.Spec.Role), string(cur.Spec.Role))
	a.addIfChanged("state", string(old.Status.State), string(cur.Status.State))
}

func (a eventAttributes) addServiceChanges(old, cur *cluster.Service) {
	a.addIfChanged("image", cluster.ImageOf(&old.Spec), cluster.ImageOf(&cur.Spec))
	if o, n := old.Spec.Mode.Replicated, cur.Spec.Mode.Replicated; o != nil && n != nil {
		a.addIfChanged("replicas", strconv.FormatUint(old.Replicas(), 10), strconv.FormatUint(cur.Replicas(), 10))
		if st := cur.Scale; st != nil && len(st.Decisions) > 0 && old.Replicas() != cur.Replicas() {
			a["reason"] = st.Decisions[len(st.Decisions)-1].Reason
		}
	}

	if cur.UpdateStatus == nil {
		return
	}

	if old.UpdateStatus == nil {
		a["updatestate.new"] = string(cur.UpdateStatus.State)
	} else {
		a.addIfChanged("updatestate", string(old.UpdateStatus.State), string(cur.UpdateStatus.State))
	}
}
