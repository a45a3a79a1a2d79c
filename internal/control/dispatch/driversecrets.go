package dispatch

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
)

// driverTimeout limits one call to a secret driver. It is Docker's timeout for plugins.
const driverTimeout = 30 * time.Second

// fetchFunc fetches a secret's value for one task. It reports failure in the file's Err field.
type fetchFunc func(context.Context, *store.Snapshot, *cluster.Secret, *cluster.Task) protocol.File

// driverSecrets fetches the driver-backed secrets of one session's tasks. The driver is called separately for each
// task that has no container yet. The agent first gets a pending file, then the value or an error. Values are held
// only in memory, and only until they are sent.
type driverSecrets struct {
	ctx    context.Context // the session's
	fetch  fetchFunc
	notify func() // wakes the session

	mu      sync.Mutex
	files   map[string]protocol.File // by ID; pending while the driver is being called
	fetched map[string]struct{}      // IDs that takeFetched has yet to return
}

func newDriverSecrets(ctx context.Context, fetch fetchFunc, notify func()) *driverSecrets {
	return &driverSecrets{
		ctx:     ctx,
		fetch:   fetch,
		notify:  notify,
		files:   map[string]protocol.File{},
		fetched: map[string]struct{}{},
	}
}

// resolveIDs rewrites a task's file IDs in place, replacing each driver-backed secret with a per-task ID, and starts
// fetching the new ones. It drops those secrets once the task has its container.
func (d *driverSecrets) resolveIDs(snap *store.Snapshot, t *cluster.Task, ids []string) []string {
	out := ids[:0]
	for _, id := range ids {
		s, ok := store.Get[*cluster.Secret](snap, id)
		switch {
		case !ok || s.Spec.Driver == nil:
			out = append(out, id)
		case cluster.StateBefore(t.Status.State, swarm.TaskStateReady):
			fileID := protocol.TaskFileID(id, t.ID)
			if !slices.Contains(out, fileID) {
				out = append(out, fileID)
			}

			d.startFetch(snap, fileID, s, t)
		}
	}

	return out
}

// startFetch calls the driver in the background, unless the file is already known.
func (d *driverSecrets) startFetch(snap *store.Snapshot, fileID string, s *cluster.Secret, t *cluster.Task) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if _, ok := d.files[fileID]; ok {
		return
	}

	d.files[fileID] = protocol.File{ID: fileID, Pending: true}
	go func() {
		ctx, cancel := context.WithTimeout(d.ctx, driverTimeout)
		defer cancel()

		f := d.fetch(ctx, snap, s, t)
		f.ID = fileID

		d.mu.Lock()
		defer d.mu.Unlock()

		if _, wanted := d.files[fileID]; wanted {
			d.files[fileID] = f
			d.fetched[fileID] = struct{}{}
			d.notify()
		}
	}()
}

// forget drops a file that is no longer needed.
func (d *driverSecrets) forget(id string) {
	d.mu.Lock()
	defer d.mu.Unlock()

	delete(d.files, id)
	delete(d.fetched, id)
}

// takeFetched returns the IDs of the files whose fetch has finished since the last call.
func (d *driverSecrets) takeFetched() []string {
	d.mu.Lock()
	defer d.mu.Unlock()

	ids := slices.Collect(maps.Keys(d.fetched))
	clear(d.fetched)
	return ids
}

// takePayload returns a file with version 0 while it is pending and 1 afterwards. It hands out the value only once.
func (d *driverSecrets) takePayload(id string) (f protocol.File, version uint64, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	f, ok = d.files[id]
	if ok && !f.Pending {
		d.files[id] = protocol.File{ID: id}
		version = 1
	}
	return f, version, ok
}

// fetchFromDriver implements [fetchFunc] with Config.FetchSecret. Its errors name this manager.
func (s *Server) fetchFromDriver(
	ctx context.Context,
	snap *store.Snapshot,
	secret *cluster.Secret,
	t *cluster.Task,
) protocol.File {
	svc, _ := store.Get[*cluster.Service](snap, t.ServiceID)
	data, err := s.fetchUnlessDrill(ctx, secret, svc, t)
	if err != nil {
		name := s.cfg.NodeID
		if n, ok := store.Get[*cluster.Node](snap, name); ok && n.Description.Hostname != "" {
			name = n.Description.Hostname
		}

		return protocol.File{Err: "manager " + name + ": " + strings.ToValidUTF8(err.Error(), "?")}
	}

	return protocol.File{Data: data, Template: secret.Spec.Templating != nil}
}

func (s *Server) fetchUnlessDrill(
	ctx context.Context, secret *cluster.Secret, svc *cluster.Service, t *cluster.Task,
) ([]byte, error) {
	if s.cfg.Store.Snapshot().Swarm().IsDrill() {
		return nil, errors.New("a drill asks no secret's driver")
	}
	return s.cfg.FetchSecret(ctx, secret, svc, t)
}
