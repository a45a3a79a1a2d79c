package dispatch

import (
	"maps"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/dispatch/protocol"
	"shoal.dev/shoal/internal/store"
)

// fileTracker is which secrets, configs and credentials an agent has: those of the tasks that it was sent and that may still
// need them, and no others. The zero value has none.
type fileTracker struct {
	byTask  map[string][]string            // IDs that a task uses
	users   map[string]map[string]struct{} // tasks by the ID that they use
	dirty   map[string]struct{}            // IDs whose users changed
	sent    map[string]uint64              // versions that the agent has, by ID
	drivers *driverSecrets
}

// usesFiles says whether a task may still need the payloads of its secrets and configs, or credentials: one that has
// ended does not, and one that is to end has its container already.
func usesFiles(t *cluster.Task) bool {
	return t.Spec.ContainerSpec != nil && !t.Ended() && (t.WantsToRun() || t.Held())
}

// updateTask says what the node knows of a task now; nil is nothing.
func (f *fileTracker) updateTask(snap *store.Snapshot, taskID string, t *cluster.Task) {
	var ids []string
	if t != nil && usesFiles(t) {
		if _, ok := store.Get[*cluster.Credentials](snap, t.ServiceID); ok {
			ids = append(ids, t.ServiceID)
			f.markDirty(t.ServiceID)
		}

		ids = slices.AppendSeq(ids, cluster.FileIDs(&t.Spec))
		ids = f.drivers.resolveIDs(snap, t, ids)
	}

	oldIDs := f.byTask[taskID]
	if slices.Equal(oldIDs, ids) {
		return
	}

	if f.byTask == nil {
		f.byTask = map[string][]string{}
		f.users = map[string]map[string]struct{}{}
		f.dirty = map[string]struct{}{}
		f.sent = map[string]uint64{}
	}

	for _, file := range oldIDs {
		f.dirty[file] = struct{}{}
		delete(f.users[file], taskID)
		if len(f.users[file]) == 0 {
			delete(f.users, file)
			f.drivers.forget(file)
		}
	}

	for _, file := range ids {
		f.dirty[file] = struct{}{}
		if f.users[file] == nil {
			f.users[file] = map[string]struct{}{}
		}

		f.users[file][taskID] = struct{}{}
	}

	f.byTask[taskID] = ids
	if len(ids) == 0 {
		delete(f.byTask, taskID)
	}
}

// markDirty looks again at what the agent may have in an older version: credentials change, other payloads never do.
func (f *fileTracker) markDirty(id string) {
	if f.dirty != nil {
		f.dirty[id] = struct{}{}
	}
}

// maxFileBytesPerFrame is how many bytes of files go with one frame, so that it stays far below [protocol.MaxFrame].
const maxFileBytesPerFrame = protocol.MaxFrame / 4

// takeChanges returns what the agent has to get and to drop, and counts it as done; more says that there is more than a frame
// should carry: that is announced, so that its tasks wait for it. What is not in the store any more is not sent; the task that
// wants it fails, and says so.
func (f *fileTracker) takeChanges(snap *store.Snapshot) (send []protocol.File, drop []string, more bool) {
	for _, id := range f.drivers.takeFetched() {
		f.markDirty(id)
	}

	size := 0
	for _, id := range slices.Sorted(maps.Keys(f.dirty)) {
		sentVersion, sent := f.sent[id]
		wanted := len(f.users[id]) > 0
		if wanted && size >= maxFileBytesPerFrame {
			more = true
			if !sent {
				send = append(send, protocol.File{ID: id, Pending: true})
			}

			continue
		}

		delete(f.dirty, id)
		switch {
		case wanted:
			file, version, ok := f.drivers.takePayload(id)
			if !ok {
				file, version, ok = storedPayload(snap, id)
			}

			if ok && (!sent || sentVersion != version) {
				send = append(send, file)
				size += len(file.Data)
				f.sent[id] = version
			}
		case sent:
			drop = append(drop, id)
			delete(f.sent, id)
		}
	}

	return send, drop, more
}

// storedPayload is a file and the version of its payload, which is 0 for those that never change.
func storedPayload(snap *store.Snapshot, id string) (f protocol.File, version uint64, ok bool) {
	if c, ok := store.Get[*cluster.Config](snap, id); ok {
		return protocol.File{ID: id, Data: c.Spec.Data, Template: c.Spec.Templating != nil}, 0, true
	}

	if c, ok := store.Get[*cluster.Credentials](snap, id); ok {
		file, err := protocol.CredentialsFile(id, c.Auth)
		return file, c.Version.Index, err == nil
	}

	s, known := store.Get[*cluster.Secret](snap, id)
	d, ok := store.Get[*cluster.SecretData](snap, id)
	if !known || !ok {
		return protocol.File{}, 0, false
	}

	return protocol.File{ID: id, Data: d.Data, Template: s.Spec.Templating != nil}, 0, true
}
