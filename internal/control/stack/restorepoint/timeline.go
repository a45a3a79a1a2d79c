package restorepoint

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// backupNameLayout gives a backup a name that stays valid after later backups. The time is in UTC.
const backupNameLayout = "backup-20060102-150405"

func nameBackup(at time.Time) string { return at.UTC().Format(backupNameLayout) }

// History is a stack's revisions and the versions of its data, in one cluster state.
type History struct {
	snap  *store.Snapshot
	stack *cluster.Stack

	outcomes    []cluster.Outcome
	checkpoints checkpointList
	former      checkpointList // from before the stack was removed
	setAside    []setAsideEntry
}

// ReadHistory returns the history of a stack, which need not exist.
func ReadHistory(snap *store.Snapshot, name string) *History {
	stack := findStack(snap, name)
	return &History{
		snap:        snap,
		stack:       stack,
		outcomes:    history.ListOutcomes(snap, history.LoadStack(snap, name)),
		checkpoints: listCheckpoints(snap, name),
		former:      listFormerCheckpoints(snap, name),
		setAside:    listSetAside(snap, stack),
	}
}

// ListNeeds returns the IDs of the revisions and the states that ran with a stack's checkpoints and set-aside data.
func ListNeeds(snap *store.Snapshot, stack *cluster.Stack) (revisions, states map[string]bool) {
	revisions, states = map[string]bool{}, map[string]bool{}
	for _, c := range listCheckpoints(snap, stack.ID) {
		revisions[c.RevisionID] = true
	}
	for v := range store.List[*cluster.Volume](snap) {
		for _, c := range v.Checkpoints { // also those that are still being taken
			states[c.State] = states[c.State] || c.Stack == stack.ID
		}
	}

	for _, e := range listSetAside(snap, stack) {
		for _, v := range e {
			revisions[v.SetAside.RevisionID], states[v.SetAside.State] = true, true
		}
	}
	return revisions, states
}

// Timeline returns [shoalapi.Stack.Timeline].
func (h *History) Timeline() (timeline []shoalapi.TimelineEntry) {
	// A deploy creates its revision before it takes the checkpoint, so times alone would put the two the wrong way round.
	byNextRevision := map[int][]shoalapi.TimelineEntry{}
	add := func(next int, e shoalapi.TimelineEntry) {
		next = cmp.Or(next, h.findRevisionAfter(e.At))
		byNextRevision[next] = append(byNextRevision[next], e)
	}

	chosen, _ := h.findStepBack()
	for _, c := range h.checkpoints {
		shown := h.describeCheckpoint(c)
		add(findNextRevision(c.Revision, c.Before), shoalapi.TimelineEntry{
			Kind:     shoalapi.TimelineCheckpoint,
			Name:     nameCheckpoint(c.ID),
			At:       shown.At,
			Revision: c.Revision,
			Summary:  h.describeData(c.Revision, c.RevisionID, c.State),
			Volumes:  shown.Volumes,
			EndsAt:   shown.EndsAt,
			IsChosen: c == chosen,
		})
	}

	for _, c := range h.former {
		shown := h.describeCheckpoint(c)
		add(0, shoalapi.TimelineEntry{
			Kind:    shoalapi.TimelineCheckpoint,
			Name:    nameCheckpoint(c.ID),
			At:      shown.At,
			Summary: "data from before the stack was removed",
			Volumes: shown.Volumes,
			EndsAt:  c.AskedAt.Add(c.Keep),
		})
	}

	for v, c := range h.snap.DeletedCheckpoints(h.stack.ID) {
		add(findNextRevision(c.Revision, c.Before), shoalapi.TimelineEntry{
			Kind:     shoalapi.TimelineDeletedCheckpoint,
			Name:     nameCheckpoint(c.ID),
			At:       c.AskedAt,
			Revision: c.Revision,
			Summary:  fmt.Sprintf("gone for %s", v.Name),
			Reason:   c.Cause,
		})
	}

	for _, e := range h.setAside {
		add(e[0].SetAside.Before, h.describeSetAside(e))
	}
	if backups := h.describeBackups(); backups.Name != "" {
		add(0, backups)
	}

	for _, entries := range byNextRevision {
		slices.SortStableFunc(entries, func(a, b shoalapi.TimelineEntry) int { return a.At.Compare(b.At) })
	}
	for _, config := range h.snap.Revisions(h.stack.ID) {
		o := h.findOutcome(cluster.RevisionNumber(&config.Spec))
		byNextRevision[o.Number] = append(byNextRevision[o.Number], shoalapi.TimelineEntry{
			Kind:     shoalapi.TimelineRevision,
			At:       config.CreatedAt,
			Revision: o.Number,
			Summary:  describeRollback(o),
		})
	}

	for _, number := range slices.Sorted(maps.Keys(byNextRevision)) {
		timeline = append(timeline, byNextRevision[number]...)
	}
	return timeline
}

// findRevisionAfter returns the number of the first revision that was created after a time, or the next number.
func (h *History) findRevisionAfter(at time.Time) int {
	number := 0
	for _, config := range h.snap.Revisions(h.stack.ID) {
		number = cluster.RevisionNumber(&config.Spec)
		if config.CreatedAt.After(at) {
			return number
		}
	}
	return number + 1
}

func (h *History) describeSetAside(e setAsideEntry) shoalapi.TimelineEntry {
	entry := shoalapi.TimelineEntry{
		Kind:     shoalapi.TimelineSetAside,
		Name:     e[0].name(),
		At:       e[0].StoppedAt,
		Revision: e[0].SetAside.Revision,
		Summary:  h.summarize(e[0]),
	}
	for _, v := range e {
		entry.Volumes = append(entry.Volumes, shoalapi.RestoredVolume{
			Name:   v.name(),
			Node:   homes.Hostname(h.snap, v.Node),
			Source: cluster.SourceAside,
			At:     v.StoppedAt,
			Size:   v.size(),
		})
	}

	if len(h.findSetAside(entry.Name)) > 1 {
		entry.Name += "/" + entry.Volumes[0].Node
	}
	return entry
}

// findSetAside returns the entries that a name chooses. The replicas of a service have volumes of the same name on
// several nodes, so the name may end in a slash and a host name.
func (h *History) findSetAside(name string) (found []setAsideEntry) {
	hasName := func(v setAsideVolume) bool {
		return name == v.name() || name == v.name()+"/"+homes.Hostname(h.snap, v.Node)
	}
	for _, e := range h.setAside {
		if slices.ContainsFunc(e, hasName) {
			found = append(found, e)
		}
	}
	return found
}

// describeBackups returns the entry for the newest backup of each volume, or a zero one. Only the repositories know
// the earlier backups, and reading those may take minutes.
func (h *History) describeBackups() (entry shoalapi.TimelineEntry) {
	var repositories []string
	for v := range store.List[*cluster.Volume](h.snap) {
		state := v.BackupState()
		if state.Saved.At.IsZero() || !slices.Contains(v.Owners, cluster.StackOwner(h.stack.ID)) {
			continue
		}

		repositories = strlist.AddSorted(repositories, state.Place)
		entry.Volumes = append(entry.Volumes, shoalapi.RestoredVolume{
			Name:   v.Name,
			Node:   homes.Hostname(h.snap, v.Home),
			Source: cluster.SourceBackup,
			At:     state.Saved.At,
		})
		if state.Saved.At.After(entry.At) {
			entry.At = state.Saved.At
		}
	}
	if len(entry.Volumes) == 0 {
		return entry
	}

	slices.SortStableFunc(entry.Volumes, func(a, b shoalapi.RestoredVolume) int { return cmp.Compare(a.Name, b.Name) })
	entry.Kind, entry.Name = shoalapi.TimelineBackup, nameBackup(entry.At)
	entry.Summary = "newest backup in " + text.List(repositories)
	return entry
}

// CheckChoice refuses a request that chooses its restore point in more than one way.
func CheckChoice(r shoalapi.StackRestore) error {
	var choices []string
	for name, isUsed := range map[string]bool{
		"a name":   r.Name != "",
		"--to":     r.To != 0,
		"--before": r.Before != 0,
		"--undo":   r.Undo,
		"a backup": r.Backup != nil,
	} {
		if isUsed {
			choices = strlist.AddSorted(choices, name)
		}
	}

	if len(choices) > 1 {
		return apierr.Invalid("%s choose different restore points: use one of them", strings.Join(choices, " and "))
	}
	return nil
}

// FindBackup returns the backups that a name chooses, or nil if it is not the name of a backup.
func (h *History) FindBackup(name string) *shoalapi.BackupPoint {
	at, err := time.Parse(backupNameLayout, name)
	switch {
	case err != nil:
		return nil
	case name == h.describeBackups().Name: // its repository dates it by the clock of its node, which may be ahead
		return &shoalapi.BackupPoint{}
	}
	return &shoalapi.BackupPoint{At: at.Add(time.Second)}
}

// FindPoint returns the checkpoint or the set-aside data that a request chooses. A refusal lists the choices.
func (h *History) FindPoint(r shoalapi.StackRestore) (*Point, error) {
	if len(h.outcomes) == 0 && len(h.snap.StackServices(h.stack.ID)) == 0 {
		advice := "Deploy a removed stack again to use its checkpoints"
		if HasBackupRepository(h.snap) {
			advice += ". 'shoal stack restore " + h.stack.ID + "' reads its backups"
		}
		return nil, apierr.Refusal("stack %s is not deployed: check the name with 'shoal stack ls'.\n%s", h.stack.ID,
			advice)
	}

	p, err := h.choosePoint(r)
	if err != nil {
		return nil, apierr.Refusal("%v.\n%s", err, h.describeChoices())
	}

	h.noteKeptCode(p)
	h.noteOtherCode(p)
	h.noteMissingMigrations(p)
	notes := h.describeUndoneRevisions(p)
	if isStep := r.Name == "" && r.To == 0 && r.Before == 0 && !r.Undo; isStep && h.hasGoneBack() {
		notes = append(notes, "The stack has gone back before. This goes one step further.")
	}
	p.notes = append(notes, p.notes...)
	return p, nil
}

func (h *History) choosePoint(r shoalapi.StackRestore) (*Point, error) {
	switch {
	case r.Name != "":
		return h.findNamedPoint(r)
	case r.Undo && h.findLastSetAside() == nil:
		return nil, fmt.Errorf("stack %s has no data that was set aside, so there is nothing to undo", h.stack.ID)
	case r.Undo:
		return h.newSetAsidePoint(h.findLastSetAside(), r)
	}

	c, err := h.chooseCheckpoint(r)
	if err != nil {
		return nil, err
	}
	return h.newCheckpointPoint(c, r)
}

func (h *History) findNamedPoint(r shoalapi.StackRestore) (*Point, error) {
	all := slices.Concat(h.former, h.checkpoints)
	if c := all.findNewest(func(c *stackCheckpoint) bool { return nameCheckpoint(c.ID) == r.Name }); c != nil {
		return h.newCheckpointPoint(c, r)
	}

	switch found := h.findSetAside(r.Name); len(found) {
	case 0:
		cause := h.findDeletion(func(c cluster.DeletedCheckpoint) bool { return nameCheckpoint(c.ID) == r.Name })
		return nil, explain(fmt.Sprintf("stack %s has no restore point %.70q", h.stack.ID, r.Name), cause)
	case 1:
		return h.newSetAsidePoint(found[0], r)
	}
	return nil, fmt.Errorf("several nodes have data named %s", r.Name)
}

// describeChoices returns the end of a refusal: the newest restore points, and the command that takes one.
func (h *History) describeChoices() string {
	const maxListed = 8

	var lines []string
	hasRepository := HasBackupRepository(h.snap)
	for _, e := range slices.Backward(h.Timeline()) {
		isUnreadable := e.Kind == shoalapi.TimelineBackup && !hasRepository
		if e.Kind != shoalapi.TimelineRevision && e.Kind != shoalapi.TimelineDeletedCheckpoint && !isUnreadable {
			lines = append(lines, "  "+e.Name+": "+e.Summary)
		}
	}

	switch {
	case len(lines) == 0 && hasRepository:
		return "To go back to a backup: shoal stack restore " + h.stack.ID
	case len(lines) == 0:
		return "Shoal has no earlier data of this stack. To set up backups, see 'shoal docs backups'"
	}

	return fmt.Sprintf("Its newest restore points are:\n%s\nTo see their times: shoal stack history %s\n"+
		"To choose one: shoal stack rollback --with-data --to NAME %[2]s",
		strings.Join(lines[:min(len(lines), maxListed)], "\n"), h.stack.ID)
}
