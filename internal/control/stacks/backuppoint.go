package stacks

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/disaster"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/rollout"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// WithBackups returns a Controller like c that can also restore stacks from backup repositories.
func (c *Controller) WithBackups(reader BackupReader) *Controller {
	with := *c
	with.backups = reader
	return &with
}

// restoreFromBackups is [Controller.RestoreStack] for a restore point in the backup repositories.
func (c *Controller) restoreFromBackups(
	ctx context.Context,
	stack string,
	r shoalapi.StackRestore,
) (*shoalapi.StackRestorePlan, error) {
	// An earlier stack of this name may have been another team's.
	if err := roles.Require(ctx, roles.Administer, ""); err != nil {
		return nil, err
	}

	m, live, err := c.readSnapshot(ctx)
	switch {
	case err != nil:
		return nil, err
	case c.backups == nil:
		return nil, refusal("this manager cannot restore a stack from backups")
	}

	search, err := newBackupSearch(ctx, c.backups, live, stack, *r.Backup)
	if err != nil {
		return nil, err
	}

	p, err := search.findPoint(ctx, m)
	if err != nil {
		return nil, err
	}

	archives, err := search.findImageArchives(p)
	if err != nil {
		return nil, err
	}

	// The submission turns the images that it finds on this manager into images of the swarm again.
	for _, state := range archives {
		if r.OnlyPlans || m.IsFork() {
			break
		}
		if err := c.backups.LoadImages(ctx, state); err != nil {
			return nil, err
		}
	}
	return c.restore(control.WithCalledManager(ctx, m.NodeID), stack, p, r)
}

// findPoint returns the stack's last restore point.
func (s *backupSearch) findPoint(ctx context.Context, m *control.Manager) (*restorePoint, error) {
	found, err := s.findRevision(ctx, m.Store.Now())
	if err != nil {
		return nil, err
	}

	revision, err := cluster.ParseRevision(&found.config.Spec)
	if err != nil {
		return nil, invalidArgument("%s", err)
	}
	if err := s.checkNotPreview(found); err != nil {
		return nil, err
	}

	p := &restorePoint{
		number:   cluster.RevisionNumber(&found.config.Spec),
		revision: revision,
		at:       s.newest.At,
		dataMark: found.mark,
		prepare:  s.restoreObjects,
	}
	p.origin = fmt.Sprint("restore of revision ", p.number)
	s.addChangesByHand(p, found.config.ID)
	p.notes = append(p.notes, s.describeRecreatedVolumes(p)...)

	if err := s.addVolumes(p); err != nil {
		return nil, err
	}
	if err := s.readStateBeforeRemoval(ctx); err != nil {
		return nil, err
	}

	p.lastSpecs = map[string]*swarm.ServiceSpec{}
	for name := range p.revision.Services {
		if last, _ := s.findLastService(name); last != nil {
			p.lastSpecs[name] = &last.Spec
		}
	}

	p.notes = slices.Concat(p.notes, describeMismatches(p), s.describeVariables(revision.Variables))
	p.notes = slices.Concat(p.notes, s.describeFollow(), describeUnpinnedImages(p))

	parts := []string{found.config.ID}
	for _, v := range p.volumes {
		parts = append(parts, v.backup.ID)
	}
	p.id = fmt.Sprintf("%.16x", sha256.Sum256(fmt.Append(nil, parts)))
	return p, nil
}

// checkNotPreview refuses a preview, which would come back as a stack without its restrictions and its end.
func (s *backupSearch) checkNotPreview(found *savedRevision) error {
	if found.snap.Preview(s.stack) != nil {
		return refusal("%s is a preview, and previews have no backups: deploy it again", s.stack)
	}
	return nil
}

// addVolumes adds the backups of the volumes that the point's revision mounts, and chooses their nodes.
func (s *backupSearch) addVolumes(p *restorePoint) error {
	volumes := slices.DeleteFunc(s.listVolumes(), func(v savedVolume) bool {
		return len(listMounters(p.revision, v.record)) == 0
	})
	slices.SortStableFunc(volumes, func(a, b savedVolume) int { return cmp.Compare(a.record.Name, b.record.Name) })

	// Volumes that were on one node may share tasks, so they go to one node again.
	heirs := map[string]string{}
	for _, v := range volumes {
		if present := s.findPresentVolume(v.record); present != nil {
			heirs[v.record.Home] = present.Home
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
			restored.node = cmp.Or(heirs[v.record.Home], s.chooseNode(p, v.record))
			heirs[v.record.Home] = restored.node
		}
		if restored.id == "" && restored.node == "" {
			return refusal("no node can take volume %s: check the placement constraints of its services, "+
				"and 'shoal node ls'", v.record.Name)
		}

		p.volumes = append(p.volumes, restored)
	}
	return nil
}

func (s *backupSearch) hadBackupHook(volumeID string) bool {
	return slices.ContainsFunc(s.states, func(state knownState) bool {
		v, ok := store.Get[*cluster.Volume](state.snap, volumeID)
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
func (s *backupSearch) findPresentVolume(saved *cluster.Volume) *cluster.Volume {
	if v, ok := store.Get[*cluster.Volume](s.live, saved.ID); ok {
		return v
	}

	for v := range s.live.VolumesByName(saved.Name) {
		if servesSameSlot(v, saved) {
			return v
		}
	}

	// The volume's service may have got another name since.
	for v := range s.live.VolumesByName(saved.Name) {
		if slices.Contains(v.Owners, cluster.StackOwner(s.stack)) && s.servesHeir(v, saved) {
			return v
		}
	}
	return nil
}

// servesHeir reports whether a volume serves a slot whose number a service that no longer exists has had on saved.
func (s *backupSearch) servesHeir(v, saved *cluster.Volume) bool {
	return slices.ContainsFunc(saved.Users, func(former cluster.VolumeUser) bool {
		_, exists := findInStack(s.live, s.stack, former.Service)
		hasSameSlot := func(u cluster.VolumeUser) bool { return u.Slot == former.Slot }
		return !exists && former.Slot > 0 && slices.ContainsFunc(v.Users, hasSameSlot)
	})
}

// chooseNode returns the ID of a node that can run the services of a volume which no longer exists, or "". It prefers
// the node with their other volumes, and then the volume's earlier node.
func (s *backupSearch) chooseNode(p *restorePoint, v *cluster.Volume) string {
	specs, votes := listMounters(p.revision, v), map[string]int{}
	for _, spec := range specs {
		for _, n := range control.EligibleNodes(s.live, &spec) {
			votes[n.ID]++
		}
	}

	var preferred []string
	for other := range store.List[*cluster.Volume](s.live) {
		if sharesUser(other, v) {
			preferred = append(preferred, other.Home)
		}
	}

	for _, node := range slices.Concat(preferred, []string{v.Home}, slices.Sorted(maps.Keys(votes))) {
		_, hasNamesake := s.live.VolumeAt(node, v.Name)
		getsNamesake := slices.ContainsFunc(p.volumes, func(o pointVolume) bool {
			return o.node == node && o.name == v.Name
		})
		if votes[node] == len(specs) && !hasNamesake && !getsNamesake {
			return node
		}
	}
	return ""
}

// findLastService returns the stack's service of that name from the newest state that has it.
func (s *backupSearch) findLastService(name string) (*cluster.Service, *store.Snapshot) {
	for _, state := range s.states {
		if service, ok := findInStack(state.snap, s.stack, name); ok {
			return service, state.snap
		}
	}
	return nil, nil
}

// describeMismatches returns the plan's notes on backups that do not show that they match the revision.
func describeMismatches(p *restorePoint) (notes []string) {
	if !rollout.Specs(p.revision.Services).HasMigrations() {
		return nil
	}

	for _, v := range p.volumes {
		switch mark := v.backup.Mark; {
		case mark.Lacks(p.dataMark):
			notes = append(notes, fmt.Sprintf("The backup of %s %s. The next deploy runs the migrations.",
				v.name, mark.DescribeMismatch(p.dataMark)))
		case mark.DescribeMismatch(p.dataMark) != "":
			notes = append(notes, fmt.Sprintf("The backup of %s %s. For data that matches, choose an earlier time.",
				v.name, mark.DescribeMismatch(p.dataMark)))
		case mark.Revision == 0:
			notes = append(notes, "The backup of "+v.name+" does not name its revision, so it was matched by its time.")
		}
	}
	return notes
}

// describeUnpinnedImages returns the plan's note on images that do not come back with the stack.
func describeUnpinnedImages(p *restorePoint) (notes []string) {
	var tags []string
	for _, spec := range p.revision.Services {
		if tag, digest := cluster.SplitDigest(cluster.ImageOf(&spec)); digest == "" && tag != "" {
			tags = addSorted(tags, tag)
		}
	}
	if len(tags) > 0 {
		notes = append(notes, "The revision has no digest for "+text.ListSome(tags, 5)+", so it gets today's image.")
	}
	return notes
}

// findImageArchives returns the saved states whose archives have the point's built images that the swarm has lost.
func (s *backupSearch) findImageArchives(p *restorePoint) (archives []SavedState, _ error) {
	for _, name := range slices.Sorted(maps.Keys(p.revision.Services)) {
		for id := range cluster.SwarmImageIDs(new(p.revision.Services[name].TaskTemplate)) {
			if img, ok := store.Get[*cluster.Image](s.live, id); ok && len(s.live.ReadyHolders(img)) > 0 {
				continue
			}

			isWanted := func(img *cluster.Image) bool { return img.ID == id }
			i := slices.IndexFunc(s.states, func(state knownState) bool {
				return len(state.Images) > 0 && slices.ContainsFunc(disaster.NeededImages(state.snap), isWanted)
			})
			if i < 0 {
				return nil, refusal("no node and no backup has the image of %s in revision %d.\n"+
					"Choose another time, or deploy that code and use 'shoal volume restore'", name, p.number)
			}

			if !slices.ContainsFunc(archives, func(a SavedState) bool { return a.ID == s.states[i].ID }) {
				archives = append(archives, s.states[i].SavedState)
			}
		}
	}
	return archives, nil
}
