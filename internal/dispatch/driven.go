package dispatch

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/dispatch/protocol"
	"shoal.dev/shoal/internal/store"
)

// driverTimeout bounds how long a driver of secrets may think about one; it is Docker's for plugins.
const driverTimeout = 30 * time.Second

// fetchFunc fetches a secret's value for one task. It reports failure in the file's Err field.
type fetchFunc func(context.Context, *store.Snapshot, *cluster.Secret, *cluster.Task) protocol.File

// driven is the secrets of one session's tasks that drivers keep. A driver is asked for each task by itself, while that has
// no container yet; the agent is told meanwhile that the value comes, and gets the value or why there is none. The values
// are in memory only, and only until the agent has them.
type driven struct {
	ctx  context.Context // the session's
	ask  fetchFunc
	poke func()

	mu    sync.Mutex
	files map[string]protocol.File // by ID; pending ones are being asked for
	news  map[string]struct{}      // those with an answer that answered has not told yet
}

func newDriven(ctx context.Context, ask fetchFunc, poke func()) *driven {
	return &driven{
		ctx:   ctx,
		ask:   ask,
		poke:  poke,
		files: map[string]protocol.File{},
		news:  map[string]struct{}{},
	}
}

// of returns the IDs of a task's files with those of secrets that a driver keeps replaced by the task's own, and asks for
// those that are new. A task whose container is there needs none.
func (d *driven) of(snap *store.Snapshot, t *cluster.Task, ids []string) []string {
	out := ids[:0]
	for _, id := range ids {
		s, ok := store.Get[*cluster.Secret](snap, id)
		switch {
		case !ok || s.Spec.Driver == nil:
			out = append(out, id)
		case cluster.Before(t.Status.State, swarm.TaskStateReady):
			own := protocol.OwnFile(id, t.ID)
			if !slices.Contains(out, own) {
				out = append(out, own)
			}

			d.fetch(snap, own, s, t)
		}
	}

	return out
}

func (d *driven) fetch(snap *store.Snapshot, own string, s *cluster.Secret, t *cluster.Task) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, ok := d.files[own]; ok {
		return
	}

	d.files[own] = protocol.File{ID: own, Pending: true}
	go func() {
		ctx, cancel := context.WithTimeout(d.ctx, driverTimeout)
		defer cancel()
		f := d.ask(ctx, snap, s, t)
		f.ID = own
		d.mu.Lock()
		defer d.mu.Unlock()
		if _, wanted := d.files[own]; wanted {
			d.files[own] = f
			d.news[own] = struct{}{}
			d.poke()
		}
	}()
}

// forget drops what no task needs any more.
func (d *driven) forget(id string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.files, id)
	delete(d.news, id)
}

// answered returns the files that have got an answer since the last call.
func (d *driven) answered() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	ids := slices.Collect(maps.Keys(d.news))
	clear(d.news)
	return ids
}

// payload is a file as it is now, and 0 for one that is pending and 1 for an answer. A value is given once.
func (d *driven) payload(id string) (f protocol.File, version uint64, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f, ok = d.files[id]
	if ok && !f.Pending {
		d.files[id] = protocol.File{ID: id}
		version = 1
	}
	return f, version, ok
}

// askDriver asks for the value that a task is to have of a secret.
func (s *Server) askDriver(
	ctx context.Context,
	snap *store.Snapshot,
	secret *cluster.Secret,
	t *cluster.Task,
) protocol.File {
	svc, _ := store.Get[*cluster.Service](snap, t.ServiceID)
	data, err := s.cfg.Secret(ctx, secret, svc, t)
	if err != nil {
		name := s.cfg.NodeID
		if n, ok := store.Get[*cluster.Node](snap, name); ok && n.Description.Hostname != "" {
			name = n.Description.Hostname
		}

		return protocol.File{Err: "manager " + name + ": " + strings.ToValidUTF8(err.Error(), "?")}
	}

	return protocol.File{Data: data, Template: secret.Spec.Templating != nil}
}
