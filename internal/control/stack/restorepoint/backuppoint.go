package restorepoint

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/disaster"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// FindBackupPoint returns the stack's last restore point in the backup repositories, up to the chosen time.
func (h *History) FindBackupPoint(
	ctx context.Context,
	reader BackupReader,
	choice shoalapi.BackupPoint,
	now time.Time,
) (*Point, error) {
	s, err := h.newBackupSearch(ctx, reader, choice)
	if err != nil {
		return nil, err
	}

	found, err := s.findRevision(ctx, now)
	if err != nil {
		return nil, err
	}

	setNotes, err := s.chooseSets(found)
	if err == nil && len(setNotes) > 0 { // earlier backups may belong to an earlier revision
		found, err = s.findRevision(ctx, now)
	}
	if err != nil {
		return nil, err
	}

	revision, err := cluster.ParseRevision(&found.config.Spec)
	if err != nil {
		return nil, apierr.Invalid("%s", err)
	}
	if err := s.checkNotPreview(found); err != nil {
		return nil, err
	}

	p := &Point{
		Number:   cluster.RevisionNumber(&found.config.Spec),
		Revision: revision,
		At:       s.Newest.At,
		DataMark: found.mark,
		Backups:  s,
	}
	p.Name, p.Origin, p.Before = nameBackup(p.At), fmt.Sprintf(originOfBackups, p.Number), 1
	if h.findOutcome(p.Number).ID == found.config.ID { // otherwise it is older than all of today's revisions
		p.Before = p.Number + 1
	}

	p.notes = h.describeUndoneRevisions(p)
	h.noteOtherCode(p)
	s.addDrift(p, found.config.ID)
	p.notes = slices.Concat(p.notes, setNotes, s.describeRecreatedVolumes(p))

	if err := s.addVolumes(p); err != nil {
		return nil, err
	}
	if err := s.readStateBeforeRemoval(ctx); err != nil {
		return nil, err
	}

	p.LastSpecs = map[string]*swarm.ServiceSpec{}
	for name := range p.Revision.Services {
		if last, _ := s.FindLastService(name); last != nil {
			p.LastSpecs[name] = &last.Spec
		}
	}

	p.notes = slices.Concat(p.notes, describeMismatches(p), s.describeVariables(revision.Variables))
	p.notes = slices.Concat(p.notes, s.describeFollow(), describeUnpinnedImages(p))

	parts := []string{found.config.ID}
	for _, v := range p.volumes {
		parts = append(parts, v.backup.ID)
	}
	p.ID = fmt.Sprintf("%.16x", sha256.Sum256(fmt.Append(nil, parts)))
	return p, nil
}

// checkNotPreview refuses a preview, which would come back as a stack without its restrictions and its end.
func (s *BackupSearch) checkNotPreview(found *savedRevision) error {
	if found.snap.Preview(s.Stack) != nil {
		return apierr.Refusal("%s is a preview, and previews have no backups: deploy it again", s.Stack)
	}
	return nil
}

// addVolumes adds the backups of the volumes that the point's revision mounts, and chooses their nodes.
func (s *BackupSearch) addVolumes(p *Point) error {
	volumes := slices.DeleteFunc(s.listVolumes(), func(v savedVolume) bool {
		return len(listMounters(p.Revision, v.record)) == 0
	})
	slices.SortStableFunc(volumes, func(a, b savedVolume) int { return cmp.Compare(a.record.Name, b.record.Name) })

	// Volumes that were on one node may share tasks, so they go to one node again.
	successors := map[string]string{}
	for _, v := range volumes {
		if present := s.findPresentVolume(v.record); present != nil {
			successors[v.record.Home] = present.Home
		}
	}

	for _, v := range volumes {
		restored := pointVolume{
			name:      v.record.Name,
			users:     v.record.Users,
			backup:    v.Backup.Ref(v.Place),
			at:        v.Backup.At,
			size:      v.Backup.Size,
			holdsDump: s.hadBackupHook(v.record.ID),
		}

		if present := s.findPresentVolume(v.record); present != nil {
			restored.id = present.ID
		} else {
			restored.node = cmp.Or(successors[v.record.Home], s.chooseNode(p, v.record))
			successors[v.record.Home] = restored.node
		}
		if restored.id == "" && restored.node == "" {
			return apierr.Refusal("no node can take volume %s: check the placement constraints of its services, "+
				"and 'shoal node ls'", v.record.Name)
		}

		p.volumes = append(p.volumes, restored)
	}
	return nil
}

func (s *BackupSearch) hadBackupHook(volumeID string) bool {
	return slices.ContainsFunc(s.States, func(state KnownState) bool {
		v, ok := store.Get[*cluster.Volume](state.Snap, volumeID)
		return ok && v.Settings.Backup.Before != ""
	})
}

// listMounters returns the specs of a revision that mount a volume.
func listMounters(revision cluster.Revision, v *cluster.Volume) (specs []swarm.ServiceSpec) {
	slots := []int{1} // the name may depend on the slot
	for _, u := range v.Users {
		slots = append(slots, u.Slot)
	}

	for _, spec := range revision.Services {
		service := &cluster.Service{Service: swarm.Service{Spec: spec}}
		mounts := func(slot int) bool { return slices.Contains(homes.Names(homes.NextTask(service, slot)), v.Name) }
		if slices.ContainsFunc(slots, mounts) {
			specs = append(specs, spec)
		}
	}
	return specs
}

// findPresentVolume returns today's record of a saved volume, or of the volume that has taken its place, or nil.
func (s *BackupSearch) findPresentVolume(saved *cluster.Volume) *cluster.Volume {
	if v, ok := store.Get[*cluster.Volume](s.Live, saved.ID); ok {
		return v
	}

	for v := range s.Live.VolumesByName(saved.Name) {
		if servesSameSlot(v, saved) {
			return v
		}
	}

	// The volume's service may have got another name since.
	for v := range s.Live.VolumesByName(saved.Name) {
		if slices.Contains(v.Owners, cluster.StackOwner(s.Stack)) && s.servesSuccessor(v, saved) {
			return v
		}
	}
	return nil
}

// servesSuccessor reports whether a volume serves a slot whose number a service that no longer exists has had on saved.
func (s *BackupSearch) servesSuccessor(v, saved *cluster.Volume) bool {
	return slices.ContainsFunc(saved.Users, func(former cluster.VolumeUser) bool {
		_, exists := s.Live.StackService(s.Stack, former.Service)
		hasSameSlot := func(u cluster.VolumeUser) bool { return u.Slot == former.Slot }
		return !exists && former.Slot > 0 && slices.ContainsFunc(v.Users, hasSameSlot)
	})
}

// chooseNode returns the ID of a node that can run the services of a volume which no longer exists, or "". It prefers
// the node with their other volumes, and then the volume's earlier node.
func (s *BackupSearch) chooseNode(p *Point, v *cluster.Volume) string {
	specs, votes := listMounters(p.Revision, v), map[string]int{}
	for _, spec := range specs {
		for _, n := range control.EligibleNodes(s.Live, &spec) {
			votes[n.ID]++
		}
	}

	var preferred []string
	for other := range store.List[*cluster.Volume](s.Live) {
		if disaster.SharesUser(other, v) {
			preferred = append(preferred, other.Home)
		}
	}

	for _, node := range slices.Concat(preferred, []string{v.Home}, slices.Sorted(maps.Keys(votes))) {
		_, hasNamesake := s.Live.VolumeAt(node, v.Name)
		getsNamesake := slices.ContainsFunc(p.volumes, func(o pointVolume) bool {
			return o.node == node && o.name == v.Name
		})
		if votes[node] == len(specs) && !hasNamesake && !getsNamesake {
			return node
		}
	}
	return ""
}

// FindLastService returns the stack's service of that name from the newest state that has it.
func (s *BackupSearch) FindLastService(name string) (*cluster.Service, *store.Snapshot) {
	for _, state := range s.States {
		if service, ok := state.Snap.StackService(s.Stack, name); ok {
			return service, state.Snap
		}
	}
	return nil, nil
}

// describeMismatches returns the plan's notes on backups that do not show that they match the revision.
func describeMismatches(p *Point) (notes []string) {
	if !rollout.Specs(p.Revision.Services).HasMigrations() {
		return nil
	}

	for _, v := range p.volumes {
		switch mark := v.backup.Mark; {
		case mark.Lacks(p.DataMark):
			notes = append(notes, fmt.Sprintf("The backup of %s %s. The next deploy runs the migrations.",
				v.name, mark.DescribeMismatch(p.DataMark)))
		case mark.DescribeMismatch(p.DataMark) != "":
			notes = append(notes, fmt.Sprintf("The backup of %s %s. For data that matches, choose an earlier time.",
				v.name, mark.DescribeMismatch(p.DataMark)))
		case mark.Revision == 0:
			notes = append(notes, "The backup of "+v.name+" does not name its revision, so it was matched by its time.")
		}
	}
	return notes
}

// describeUnpinnedImages returns the plan's note on images that do not come back with the stack.
func describeUnpinnedImages(p *Point) (notes []string) {
	var tags []string
	for _, spec := range p.Revision.Services {
		if tag, digest := cluster.SplitDigest(cluster.ImageOf(&spec)); digest == "" && tag != "" {
			tags = strlist.AddSorted(tags, tag)
		}
	}
	if len(tags) > 0 {
		notes = append(notes, "The revision has no digest for "+text.ListSome(tags, 5)+", so it gets today's image.")
	}
	return notes
}

// FindImageArchives returns the saved states whose archives have the point's built images that the swarm has lost.
func (s *BackupSearch) FindImageArchives(p *Point) (archives []SavedState, _ error) {
	for _, name := range slices.Sorted(maps.Keys(p.Revision.Services)) {
		for id := range cluster.SwarmImageIDs(new(p.Revision.Services[name].TaskTemplate)) {
			if img, ok := store.Get[*cluster.Image](s.Live, id); ok && len(s.Live.ReadyHolders(img)) > 0 {
				continue
			}

			isWanted := func(img *cluster.Image) bool { return img.ID == id }
			i := slices.IndexFunc(s.States, func(state KnownState) bool {
				return len(state.Images) > 0 && slices.ContainsFunc(disaster.NeededImages(state.Snap), isWanted)
			})
			if i < 0 {
				return nil, apierr.Refusal("no node and no backup has the image of %s in revision %d.\n"+
					"Choose another time, or deploy that code and use 'shoal volume restore'", name, p.Number)
			}

			if !slices.ContainsFunc(archives, func(a SavedState) bool { return a.ID == s.States[i].ID }) {
				archives = append(archives, s.States[i].SavedState)
			}
		}
	}
	return archives, nil
}
