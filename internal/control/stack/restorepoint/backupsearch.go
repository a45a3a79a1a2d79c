package restorepoint

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/disaster"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/lib/apierr"
)

// maxSearchedStates limits the search for a stack that was removed before its volumes' last backups. Each step reads a
// whole cluster state.
const maxSearchedStates = 40

// BackupReader reads backup repositories for the restore of a stack. It is safe for concurrent use.
type BackupReader interface {
	// ListContents returns the backups of volumes, and this swarm's cluster states. Both have the oldest first.
	ListContents(ctx context.Context, from cluster.BackupAccess) ([]cluster.Backup, []SavedState, error)
	ReadState(ctx context.Context, s SavedState) (*store.Snapshot, error)
	// LoadImages gives this manager's engine the images that were saved with a state.
	LoadImages(ctx context.Context, s SavedState) error
}

// SavedState is a backup of the cluster state.
type SavedState struct {
	From cluster.BackupAccess
	ID   string
	At   time.Time
	// Images has the IDs of the archives with the images that its services needed.
	Images []string
}

// KnownState is a cluster state that has been read. The present one has a zero SavedState.
type KnownState struct {
	SavedState
	Snap *store.Snapshot
}

// BackupSearch finds what a stack consisted of when its volumes were backed up.
//
// The cluster state is saved some seconds after each change, and retention deletes most of those backups. So no single
// state need show the moment of a volume's backup. The search reads the states on both sides of that moment, and
// combines their histories with the present one.
type BackupSearch struct {
	Stack string
	// Live is the present cluster state. States has that first, and then the saved ones that were read, the newest first.
	Live   *store.Snapshot
	States []KnownState
	// Newest is the stack's last backup of a volume. If it has none, only At is set.
	Newest cluster.Backup

	reader BackupReader
	// end is the time before which backups count, or zero.
	end time.Time
	// setEnds replaces end for the volumes with these IDs; see [disaster.ChooseSets].
	setEnds map[string]time.Time

	backups map[string][]cluster.Backup // by repository
	saved   []SavedState                // the oldest first
	readIDs map[string]bool
}

// savedRevision is a revision, and a cluster state that has it.
type savedRevision struct {
	config *cluster.Config
	snap   *store.Snapshot
	mark   cluster.DataMark
}

// savedVolume is the record of a volume, and its chosen backup.
type savedVolume struct {
	record *cluster.Volume
	cluster.RestoreVolume
}

// HasBackupRepository reports whether `stack restore` has a repository to read, unless the user names one.
func HasBackupRepository(snap *store.Snapshot) bool {
	for p := range store.List[*cluster.BackupPlace](snap) {
		if !p.Spec.Retired {
			return true
		}
	}
	return false
}

// newBackupSearch lists the named repository, or else all that take backups.
func (h *History) newBackupSearch(
	ctx context.Context,
	reader BackupReader,
	point shoalapi.BackupPoint,
) (*BackupSearch, error) {
	live, stack := h.snap, h.stack.ID
	s := &BackupSearch{
		reader:  reader,
		Stack:   stack,
		end:     point.At,
		Live:    live,
		backups: map[string][]cluster.Backup{},
		States:  []KnownState{{Snap: live}},
		readIDs: map[string]bool{},
	}

	for p := range store.List[*cluster.BackupPlace](live) {
		isDefault := point.From == "" && !p.Spec.Retired // an intruder may have written to a retired one
		if !isDefault && p.Spec.Name != point.From {
			continue
		}

		backups, saved, err := reader.ListContents(ctx, live.BackupAccess(p))
		if err != nil {
			return nil, fmt.Errorf("%w\nTo read only another repository, add --from", err)
		}
		s.backups[p.Spec.Name], s.saved = backups, append(s.saved, saved...)
	}

	switch {
	case len(s.backups) == 0 && point.From != "":
		return nil, apierr.Refusal("there is no backup repository %.70q: see 'shoal backup ls'", point.From)
	case len(s.backups) == 0:
		return nil, apierr.Refusal("the swarm has no backup repository for stack %s.\n%s", stack, h.describeChoices())
	}

	slices.SortStableFunc(s.saved, func(a, b SavedState) int { return a.At.Compare(b.At) })
	return s, nil
}

// findRevision reads cluster states until it has the revision that belongs to the stack's last backups.
func (s *BackupSearch) findRevision(ctx context.Context, now time.Time) (*savedRevision, error) {
	latest := cluster.Backup{At: cmp.Or(s.end, now)}
	guess := cmp.Or(s.guessNewestBackup(), latest)

	// Only the records tell which volumes are the stack's, and the backups of those tell which records to read.
	next := s.countSavedUntil(guess.At)
	for i := next; i >= max(0, next-maxSearchedStates); i-- {
		if err := s.readAround(ctx, i); err != nil {
			return nil, err
		}

		s.Newest = latest
		if volumes := s.listVolumes(); len(volumes) > 0 {
			s.Newest = volumes[0].Backup
		}
		if err := s.readAround(ctx, s.countSavedUntil(s.Newest.At)); err != nil {
			return nil, err
		}

		if found := s.chooseRevision(); found != nil {
			return found, nil
		}
	}

	return nil, apierr.Refusal("found no backup of stack %s from before %s.\n"+
		"Check the name, and choose a time at which the stack was running with --at.\n"+
		"'shoal backup ls REPOSITORY' lists the backups of volumes.\n"+
		"For the backups of a lost swarm, see 'shoal docs backups#disaster-recovery'",
		s.Stack, latest.At.UTC().Format(time.RFC3339))
}

// chooseSets limits the search to backups that show the volumes of each task at one moment, and returns the plan's
// notes on that. A volume that the revision no longer mounts does not hold the others back.
func (s *BackupSearch) chooseSets(newest *savedRevision) (notes []string, _ error) {
	revision, err := cluster.ParseRevision(&newest.config.Spec)
	if err != nil {
		return nil, apierr.Invalid("%s", err)
	}

	var mounted []*cluster.Volume
	for _, v := range s.listVolumes() {
		if len(listMounters(revision, v.record)) > 0 {
			mounted = append(mounted, v.record)
		}
	}

	s.setEnds, notes = disaster.ChooseSets(newest.snap, mounted, s.backups, s.end)
	return notes, nil
}

// guessNewestBackup returns the last backup whose service is named like one of the stack, or a zero one.
func (s *BackupSearch) guessNewestBackup() (newest cluster.Backup) {
	for _, backups := range s.backups {
		for _, b := range backups {
			counts := !b.Incomplete && (s.end.IsZero() || b.At.Before(s.end))
			if counts && strings.HasPrefix(b.Slot, s.Stack+"_") && b.At.After(newest.At) {
				newest = b
			}
		}
	}
	return newest
}

func (s *BackupSearch) countSavedUntil(at time.Time) int {
	count, _ := slices.BinarySearchFunc(s.saved, at, func(saved SavedState, at time.Time) int {
		return saved.At.Compare(at)
	})
	return count
}

// readAround reads the saved states before and at an index, and keeps those that have the stack.
func (s *BackupSearch) readAround(ctx context.Context, index int) error {
	for _, saved := range s.saved[max(0, index-1):min(len(s.saved), index+1)] {
		if s.readIDs[saved.ID] {
			continue
		}

		snap, err := s.reader.ReadState(ctx, saved)
		if err != nil {
			return err
		}

		s.readIDs[saved.ID] = true
		if s.hasRevisionUntilEnd(snap) {
			s.States = append(s.States, KnownState{saved, snap})
		}
	}

	slices.SortStableFunc(s.States[1:], func(a, b KnownState) int { return b.At.Compare(a.At) })
	return nil
}

// readStateBeforeRemoval adds the last state in which a removed stack had its services, and so its last restrictions.
func (s *BackupSearch) readStateBeforeRemoval(ctx context.Context) error {
	if len(s.Live.StackServices(s.Stack)) > 0 {
		return nil
	}

	var last []KnownState
	for later := s.saved[s.countSavedUntil(s.Newest.At):]; len(later) > 0; {
		middle := len(later) / 2
		snap, err := s.reader.ReadState(ctx, later[middle])
		if err != nil {
			return err
		}

		if len(snap.StackServices(s.Stack)) == 0 {
			later = later[:middle]
			continue
		}
		last, later = []KnownState{{later[middle], snap}}, later[middle+1:]
	}

	if len(last) == 0 {
		return nil
	}

	// A removal takes several requests, and that state may be from the middle of them.
	for _, saved := range slices.Backward(s.saved[:s.countSavedUntil(last[0].At)]) {
		if !s.mayBeInRemoval(last[len(last)-1], last[0].At) {
			break
		}

		snap, err := s.reader.ReadState(ctx, saved)
		if err != nil {
			return err
		}
		last = append(last, KnownState{saved, snap})
	}

	s.States = slices.Insert(s.States, 1, last...)
	return nil
}

// mayBeInRemoval reports whether a state lacks a service of the stack's live revision, shortly before the last state
// that has any.
func (s *BackupSearch) mayBeInRemoval(state KnownState, lastSeen time.Time) bool {
	const longestRemoval = 5 * time.Minute

	live, exists := store.Get[*cluster.Config](state.Snap, findStack(state.Snap, s.Stack).LastLive().ID)
	if !exists || state.Snap == s.Live || lastSeen.Sub(state.At) > longestRemoval {
		return false
	}
	return len(state.Snap.StackServices(s.Stack)) < len(history.ReadRevision(live).Services)
}

func (s *BackupSearch) hasRevisionUntilEnd(snap *store.Snapshot) bool {
	revisions := snap.Revisions(s.Stack)
	return len(revisions) > 0 && (s.end.IsZero() || revisions[0].CreatedAt.Before(s.end))
}

// listVolumes returns the stack's volumes that have a backup, with the newest backup first. Of a volume that was
// removed and created again, only the record with the newer backup counts.
func (s *BackupSearch) listVolumes() (volumes []savedVolume) {
	var all []savedVolume
	for _, state := range s.States {
		for v := range store.List[*cluster.Volume](state.Snap) {
			if !slices.Contains(v.Owners, cluster.StackOwner(s.Stack)) {
				continue
			}

			end := cmp.Or(s.setEnds[v.ID], s.end)
			if chosen := disaster.ChooseBackup(state.Snap, v, s.backups, end); chosen.Backup.ID != "" {
				all = append(all, savedVolume{v, chosen})
			}
		}
	}

	slices.SortStableFunc(all, func(a, b savedVolume) int { return b.Backup.At.Compare(a.Backup.At) })
	for _, v := range all {
		replacesIt := func(newer savedVolume) bool { return servesSameSlot(newer.record, v.record) }
		if !slices.ContainsFunc(volumes, replacesIt) {
			volumes = append(volumes, v)
		}
	}
	return volumes
}

// servesSameSlot reports whether two records stand for the same volume of a replica.
func servesSameSlot(a, b *cluster.Volume) bool {
	return a.ID == b.ID || a.Name == b.Name && (a.Home == b.Home || disaster.SharesUser(a, b))
}

// chooseRevision returns the last revision from before the newest backup whose migrations that backup has. If there is
// none, as for a backup from before the first migration, it returns the last that has run at all, or nil.
func (s *BackupSearch) chooseRevision() *savedRevision {
	data := s.Newest.DataMark()

	var all []*savedRevision
	for _, state := range s.States {
		stack := findStack(state.Snap, s.Stack)
		for _, o := range history.ListOutcomes(state.Snap, history.LoadStack(state.Snap, s.Stack)) {
			config, _ := store.Get[*cluster.Config](state.Snap, o.ID)
			hasMigratedData := !o.State.HasEnded() && o.Number == data.Revision && o.DataMark.At.Equal(data.At)
			hasRun := o.WasLive || o.WasWritten || hasMigratedData
			if !hasRun || config.CreatedAt.After(s.Newest.At) {
				continue
			}

			mark := *rollout.MarkOfRevision(state.Snap, config)
			if o.ID == stack.OutcomeInForce().ID { // without a recorded mark, its tasks date the migration
				mark = cmp.Or(rollout.NeededMark(state.Snap, s.Stack), mark)
			}
			all = append(all, &savedRevision{config, state.Snap, mark})
		}
	}

	slices.SortStableFunc(all, func(a, b *savedRevision) int { return b.config.CreatedAt.Compare(a.config.CreatedAt) })
	for _, r := range all {
		if !data.Lacks(r.mark) || !rollout.Specs(history.ReadRevision(r.config).Services).HasMigrations() {
			return r
		}
	}
	return cmp.Or(all...)
}

// findSaved returns a record from the newest state that has it.
func findSaved[T cluster.Object](s *BackupSearch, id string) (record T, ok bool) {
	for _, state := range s.States {
		if record, ok := store.Get[T](state.Snap, id); ok {
			return record, true
		}
	}
	return record, false
}
