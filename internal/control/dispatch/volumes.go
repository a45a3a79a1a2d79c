package dispatch

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/volume/homes"
)

const (
	// maxVolumeReportBytes limits what one node can add to a volume's record.
	maxVolumeReportBytes = 64 << 10
	// asideNameCharacters are those of a volume's name, and the one before the epoch.
	asideNameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.-@"
)

// volumeView is the volumes in a view.
type volumeView struct {
	records []*cluster.Volume // sorted by ID
	places  []cluster.BackupAccess
	byNode  map[string]*protocol.Volumes // an entry keeps its pointer while it is unchanged
	// refusing holds, by move ID, when this manager first saw that the move refuses leases.
	refusing map[string]time.Time
}

// outdatesVolumes reports whether an event may change what nodes see of a volume whose own record is the same.
func outdatesVolumes(e store.Event) bool {
	switch e.Kind {
	case cluster.KindService:
		return mountsVolumes(e.Old) || mountsVolumes(e.New)
	case cluster.KindTask: // see homes.FindLastUse
		old, _ := e.Old.(*cluster.Task)
		t, _ := e.New.(*cluster.Task)
		return old != nil && t != nil && !old.EndedAt.Equal(t.EndedAt) && homes.HasVolumes(&t.Spec)
	case cluster.KindStack:
		old, _ := e.Old.(*cluster.Stack)
		s, _ := e.New.(*cluster.Stack)
		if old == nil || s == nil {
			return true
		}
		return old.LastMigration() != s.LastMigration() || !old.MigratedAt.Equal(s.MigratedAt)
	case cluster.KindNode:
		old, _ := e.Old.(*cluster.Node)
		n, _ := e.New.(*cluster.Node)
		return old == nil || n == nil || old.PeerAddr() != n.PeerAddr() || old.Uplink.NAT != n.Uplink.NAT
	}
	return e.Kind == cluster.KindSwarm || e.Kind == cluster.KindRegistryLogin
}

// mountsVolumes reports whether o is a service with volumes in its present or its previous spec.
func mountsVolumes(o cluster.Object) bool {
	svc, _ := o.(*cluster.Service)
	return svc != nil && (homes.HasVolumes(&svc.Spec.TaskTemplate) ||
		svc.PreviousSpec != nil && homes.HasVolumes(&svc.PreviousSpec.TaskTemplate))
}

// nextVolumes derives the nodes' volumes from snap: all with rebuild, and otherwise those whose records have changed.
// It compares the records rather than wait for their events, which may lag behind the snapshot: a node must never get a
// task before the change of home that led to it.
func nextVolumes(old volumeView, snap *store.Snapshot, rebuild bool) volumeView {
	var places []cluster.BackupAccess
	for p := range store.List[*cluster.BackupPlace](snap) {
		places = append(places, snap.BackupAccess(p))
	}

	rebuild = rebuild || !slices.Equal(places, old.places)
	if !rebuild && hasVolumes(snap, old.records) {
		return old
	}

	next := volumeView{
		records:  make([]*cluster.Volume, 0, snap.Count(cluster.KindVolume)),
		places:   places,
		refusing: map[string]time.Time{},
	}
	outdated := map[string]*cluster.Volume{} // old records by ID
	var fresh []*cluster.Volume
	rest := old.records
	for v := range store.List[*cluster.Volume](snap) {
		next.records = append(next.records, v)
		if v.RefusesLease() {
			next.refusing[v.Moving.ID] = cmp.Or(old.refusing[v.Moving.ID], time.Now())
		}

		// The images of a move come from tasks, most of whose events cause no rebuild.
		isCurrent := false
		for ; len(rest) > 0 && rest[0].ID <= v.ID; rest = rest[1:] {
			isCurrent = rest[0] == v && !rebuild && v.Moving == nil
			if !isCurrent {
				outdated[rest[0].ID] = rest[0]
			}
		}
		if !isCurrent {
			fresh = append(fresh, v)
		}
	}
	for _, v := range rest {
		outdated[v.ID] = v
	}

	next.byNode = replaceVolumes(old.byNode, snap, outdated, fresh)
	return next
}

// hasVolumes reports whether the snapshot's volumes are these very records.
func hasVolumes(snap *store.Snapshot, records []*cluster.Volume) bool {
	for v := range store.List[*cluster.Volume](snap) {
		if len(records) == 0 || records[0] != v {
			return false
		}
		records = records[1:]
	}
	return len(records) == 0
}

// replaceVolumes returns the nodes' lists without the outdated records and with the fresh ones, sorted by ID.
func replaceVolumes(
	old map[string]*protocol.Volumes,
	snap *store.Snapshot,
	outdated map[string]*cluster.Volume,
	fresh []*cluster.Volume,
) map[string]*protocol.Volumes {
	changed := map[string][]protocol.Volume{} // by node ID
	for _, v := range outdated {
		for _, node := range v.Nodes() {
			changed[node] = nil
		}
	}
	for _, v := range fresh {
		for _, node := range v.Nodes() {
			changed[node] = append(changed[node], volumeFor(snap, v, node))
		}
	}

	next := make(map[string]*protocol.Volumes, len(old))
	maps.Copy(next, old)
	for node, all := range changed {
		before := cmp.Or(old[node], &protocol.Volumes{}).All
		for _, v := range before {
			if outdated[v.ID] == nil {
				all = append(all, v)
			}
		}
		slices.SortFunc(all, func(a, b protocol.Volume) int { return strings.Compare(a.ID, b.ID) })

		switch {
		case len(all) == 0:
			delete(next, node)
		case !reflect.DeepEqual(all, before):
			next[node] = &protocol.Volumes{All: all}
		}
	}

	return next
}

// volumeFor returns a volume as the node sees it.
func volumeFor(snap *store.Snapshot, v *cluster.Volume, node string) protocol.Volume {
	out := protocol.Volume{Volume: *v, InUse: homes.IsInUse(snap, v), ScaledAway: homes.IsScaledAway(snap, v)}
	out.Meta, out.StateVersion = swarm.Meta{}, 0
	addSleep(&out, snap, v)

	// The record of a lost volume keeps holders that have left. A home that returns must not admit them.
	out.CopyOn = slices.DeleteFunc(slices.Clone(v.CopyOn), func(id string) bool {
		_, member := store.Get[*cluster.Node](snap, id)
		return !member
	})

	out.Reports = nil
	if r, ok := v.Reports[node]; ok {
		out.Reports = map[string]cluster.VolumeReport{node: r}
	}

	if home, ok := store.Get[*cluster.Node](snap, v.Home); ok {
		caller, _ := snap.Node(node)
		out.HomeAddr = home.PeerAddrFor(caller)
	}

	if m := v.Moving; m != nil && m.To == node && m.Source == cluster.SourceHome {
		out.Images = imagesFor(snap, v)
	} else if node != v.Home && slices.Contains(out.CopyOn, node) {
		out.Images, out.Mark = imagesOfUsers(snap, v), snap.DataMarkOf(v)
		out.UsedUntil = homes.FindLastUse(snap, v)
	}

	if snap.Swarm().IsDrill() {
		out.Settings.Backup = cluster.BackupSettings{}
	}

	if p, ok := store.Get[*cluster.BackupPlace](snap, placeFor(v, node)); ok {
		out.Place = snap.BackupAccess(p).ForNodes()
		out.Mark = snap.DataMarkOf(v)
		if len(v.Users) > 0 {
			out.Slot = fmt.Sprintf("%s.%d", v.Users[0].Service, v.Users[0].Slot)
		}
	}

	return out
}

// imagesFor returns the images with which the volume's tasks will start again after a move.
func imagesFor(snap *store.Snapshot, v *cluster.Volume) (images []protocol.Image) {
	for _, t := range homes.TasksWith(snap, v.Home, v.Name) {
		if homes.IsLive(t) && homes.Follows(snap, t) {
			svc, _ := store.Get[*cluster.Service](snap, t.ServiceID)
			images = appendImages(images, snap, svc)
		}
	}
	return images
}

// imagesOfUsers returns the images of the services that have run with the volume and still mount it. Unlike
// [imagesFor], it does not depend on tasks, so it also holds while the home is down.
func imagesOfUsers(snap *store.Snapshot, v *cluster.Volume) (images []protocol.Image) {
	for _, user := range v.Users {
		svc, exists := snap.ServiceByName(user.Service)
		if exists && slices.Contains(homes.Names(homes.NextTask(svc, user.Slot)), v.Name) {
			images = appendImages(images, snap, svc)
		}
	}
	return images
}

// appendImages adds the images that a service's next task needs, unless the list has them.
func appendImages(images []protocol.Image, snap *store.Snapshot, svc *cluster.Service) []protocol.Image {
	svc, _ = svc.InForce()
	needed := []protocol.Image{imageWithLogins(snap, svc.ID, svc.Spec.TaskTemplate.ContainerSpec.Image)}
	for _, m := range svc.Spec.TaskTemplate.ContainerSpec.Mounts {
		if m.Type == mount.TypeImage {
			needed = append(needed, protocol.Image{Ref: m.Source})
		}
	}

	for _, image := range needed {
		if !slices.Contains(images, image) {
			images = append(images, image)
		}
	}
	return images
}

// placeFor returns the backup place that the node has to open for the volume, or "".
func placeFor(v *cluster.Volume, node string) string {
	switch {
	case v.Moving != nil && v.Moving.To == node:
		return v.Moving.Backup.Place
	case v.Home == node:
		return v.Settings.Backup.Place
	}
	return ""
}

// addVolumeChange adds any change of the node's volumes to f and marks it as sent.
func (sess *session) addVolumeChange(v *view, f *protocol.Frame) {
	if list := v.volumes.byNode[sess.node]; list != sess.volumes {
		f.Volumes = cmp.Or(list, &protocol.Volumes{})
		sess.volumes = list
	}
}

// notifyVolumesLocked wakes the sessions of the nodes whose volumes have changed. The caller must hold s.mu.
func (s *Server) notifyVolumesLocked(old, next volumeView) {
	for _, lists := range []map[string]*protocol.Volumes{old.byNode, next.byNode} {
		for node := range lists {
			if sess := s.sessions[node]; sess != nil && old.byNode[node] != next.byNode[node] {
				sess.notify()
			}
		}
	}
}

// checkVolumeReports returns an error for a report that the store should not or could not take.
func checkVolumeReports(reports map[string]cluster.VolumeReport) error {
	for id, r := range reports {
		b, err := store.Marshal(r)
		if err == nil {
			err = store.Unmarshal(b, &r) // the store must be able to read it back
		}
		if err == nil {
			err = checkReportTexts(r)
		}
		if err != nil {
			return fmt.Errorf("the report on volume %s is invalid: %w", id, err)
		}
		if len(b) > maxVolumeReportBytes {
			return fmt.Errorf("the report on volume %s has %d bytes, at most %d", id, len(b), maxVolumeReportBytes)
		}
	}
	return nil
}

// checkReportTexts returns an error for a text that could control a terminal, or a name that is unsafe in the commands
// that users are told to run.
func checkReportTexts(r cluster.VolumeReport) error {
	for _, a := range r.Aside {
		if a.Name == "" || a.Name[0] == '-' || strings.Trim(a.Name, asideNameCharacters) != "" {
			return fmt.Errorf("%.80q is not the name of a volume", a.Name)
		}
	}

	b := r.Backup
	texts := []string{r.CopyErr, r.MoveErr, r.LaterOn, b.Place, b.ID, b.Saved.Err, b.Tested.Err, b.Pruned.Err}
	for _, c := range r.Checkpoints {
		texts = append(texts, c.Err)
	}
	for _, s := range texts {
		if strings.ContainsFunc(s, func(c rune) bool { return !unicode.IsPrint(c) }) {
			return fmt.Errorf("%.80q is not one printable line", s)
		}
	}

	return nil
}

// planVolumeReports returns the changes for the volume reports of a batch. It skips duplicates, reports that a later
// epoch has overtaken, and those of nodes without a part in the volume.
func planVolumeReports(snap *store.Snapshot, batch []*report) []store.Change {
	changed := map[string]*cluster.Volume{}
	for _, r := range batch {
		for id, reported := range r.Volumes {
			stored, ok := store.Get[*cluster.Volume](snap, id)
			if !ok || !slices.Contains(stored.Nodes(), r.NodeID) {
				continue
			}

			v := cmp.Or(changed[id], stored)
			if last := v.Reports[r.NodeID]; reported.Epoch < min(last.Epoch, v.Epoch) || equalEncoding(last, reported) {
				continue
			}

			// Only the state part is written, so the rest need not travel through the log.
			reports := map[string]cluster.VolumeReport{}
			maps.Copy(reports, v.Reports)
			reports[r.NodeID] = reported
			changed[id] = &cluster.Volume{
				ID:           id,
				StateVersion: v.StateVersion,
				Epoch:        v.Epoch,
				Reports:      reports,
			}
		}
	}

	var changes []store.Change
	for _, id := range slices.Sorted(maps.Keys(changed)) {
		changes = append(changes, store.PutState(changed[id]))
	}
	return changes
}

// serveLease grants a lease if the records allow it after a read barrier. A granted request was therefore sent before
// any refusing step was committed, and no manager has to remember its grants.
func (s *Server) serveLease(w http.ResponseWriter, r *http.Request) {
	peer, ok := link.PeerFrom(r.Context())
	if !ok {
		writeError(w, http.StatusForbidden, errNoPeer)
		return
	}

	var req protocol.LeaseRequest
	if err := protocol.DecodeRequest(w, r, &req); err != nil {
		writeError(w, http.StatusBadRequest, fmt.Errorf("reading a lease request: %w", err))
		return
	}

	ctx, cancel := context.WithTimeout(r.Context(), leaderCallTimeout)
	defer cancel()

	if err := s.cfg.ReadBarrier(ctx); err != nil {
		writeError(w, http.StatusServiceUnavailable, err)
		return
	}

	v, ok := store.Get[*cluster.Volume](s.cfg.Store.Snapshot(), req.VolumeID)
	if !ok || !v.GrantsLease(peer.NodeID, req.Epoch) {
		writeError(w, http.StatusConflict,
			fmt.Errorf("node %s may not write to volume %s in epoch %d now", peer.NodeID, req.VolumeID, req.Epoch))
		return
	}

	// A home that has confirmed a short lease may act on an older record after a restart.
	if length := cmp.Or(req.Length, cluster.LeaseDuration); length > v.LongestLease() {
		writeError(w, http.StatusConflict,
			fmt.Errorf("a lease on volume %s lasts %s at most, not %s", req.VolumeID, v.LongestLease(), length))
		return
	}

	w.WriteHeader(http.StatusNoContent)
}

// RefusedFor returns for how long, by the monotonic clock, this manager has known that a move refuses leases.
func (s *Server) RefusedFor(moveID string) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.view == nil || s.view.volumes.refusing[moveID].IsZero() {
		return 0
	}
	return time.Since(s.view.volumes.refusing[moveID])
}
