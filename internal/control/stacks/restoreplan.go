package stacks

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
	"shoal.dev/shoal/internal/control/losses"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/rollout"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// planRestore checks the volumes of a restore, and completes its plan. It returns nil for other submissions, and for a
// restore without volumes. rehearsed has the restored specs, and changes the rollout that writes them.
func (s *submission) planRestore(
	ctx context.Context,
	snap, rehearsed *store.Snapshot,
	changes *cluster.Rollout,
) (*cluster.DataRestore, error) {
	if s.kind != kindRestore {
		return nil, nil
	}

	r, now := s.restore, changes.StartedAt
	volumes, err := r.chooseVolumes(snap, s.stack, s.specs())
	if err != nil {
		return nil, err
	}

	dumps := r.listDumpsOf(slices.Concat(r.Keep, r.Empty), s.specs())
	restore := &cluster.DataRestore{Point: r.key(), Phase: cluster.PhaseFetching}
	r.records, r.plan.Volumes = nil, nil
	for _, pv := range volumes {
		v, isNew := findOrMakeRecord(snap, s.stack, pv, now)
		move := &cluster.VolumeMove{
			ID:         cluster.NewID(),
			To:         cmp.Or(pv.node, v.Home),
			Source:     pv.source(),
			Step:       cluster.StepCopying,
			Backup:     pv.backup,
			Checkpoint: pv.checkpoint,
			Stack:      s.stack,
			AsideEpoch: pv.aside.Epoch,
			AsideMark:  pv.aside.DataMark,
			Since:      now,
			Requested:  true,
		}
		if err := checkRestorable(snap, v, move, isNew); err != nil {
			return nil, refusal("volume %s cannot be restored: %v", v.Name, err)
		}
		if err := checkRightsToData(ctx, snap, s.stack, v); err != nil {
			return nil, err
		}
		if err := checkRoomForOldData(ctx, v, move); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(r.records, func(other *cluster.Volume) bool { return other.ID == v.ID }) {
			return nil, refusal("the restore point has two versions of volume %s for one node", v.Name)
		}

		shown := shoalapi.RestoredVolume{
			Name:   v.Name,
			Node:   homes.Hostname(snap, move.To),
			Source: move.Source,
			At:     pv.at,
			Size:   pv.size,
		}
		if !isNew && !homes.IsLost(snap, v) {
			shown.KeptAs = fmt.Sprintf("%s@%d", v.Name, v.Epoch)
		}

		v.Moving, v.Stuck = move, ""
		r.records, r.plan.Volumes = append(r.records, v), append(r.plan.Volumes, shown)
		restore.Volumes = append(restore.Volumes, cluster.VolumeSwap{
			ID:        v.ID,
			Name:      v.Name,
			Move:      move.ID,
			HoldsDump: slices.Contains(dumps, v.Name),
		})
	}

	r.writeNotes(s.specs(), dumps)
	r.plan.Notes = slices.Concat(r.plan.Notes, s.restoreNotes,
		describeServiceChanges(snap, changes), describePause(snap, s.stack, s.specs()), describeRepetition(r.records),
		describeOldData(r.records), describeUnsavedData(snap, s.stack, r.records))
	if len(restore.Volumes) == 0 {
		return nil, nil
	}

	if err := checkRestart(rehearsed, s.stack, now); err != nil {
		return nil, fmt.Errorf("%w.\nNothing was changed. To go on without that service, stop it first", err)
	}
	r.plan.Notes = slices.Concat(describeDowntime(snap, s.stack), r.plan.Notes, describeUndo(snap, s.stack))
	return restore, nil
}

// chooseVolumes returns the volumes to replace: those of the point, and those that start empty. It refuses a request
// that makes no choice for another written volume, unless that only asks for the plan.
func (r *restoreRequest) chooseVolumes(snap *store.Snapshot, stack string, specs rollout.Specs) ([]pointVolume, error) {
	volumes, covered := slices.Clone(r.point.volumes), map[string]bool{}
	for _, pv := range volumes {
		v, _ := findOrMakeRecord(snap, stack, pv, time.Time{})
		covered[v.ID], covered[v.Name] = true, true
	}

	var lacking []string
	r.plan.Uncovered = nil
	for _, w := range listWrittenVolumes(snap, stack, specs) {
		// Replicas on several nodes have a record each, and the point may lack some of them.
		others := slices.DeleteFunc(w.records, func(v *cluster.Volume) bool { return covered[v.ID] })
		if covered[w.name] && len(others) == 0 {
			continue
		}

		lacking = append(lacking, w.name)
		switch isKept, isEmptied := slices.Contains(r.Keep, w.name), slices.Contains(r.Empty, w.name); {
		case isKept && isEmptied:
			return nil, invalidArgument("volume %s cannot both keep its data and start empty", w.name)
		case isKept:
		case isEmptied && len(others) == 0 && hasRunWith(snap, stack, w.name):
			return nil, refusal("the swarm does not track the data of volume %s, and cannot empty it", w.name)
		case isEmptied:
			for _, v := range others {
				volumes = append(volumes, pointVolume{name: v.Name, id: v.ID})
			}
		default:
			r.plan.Uncovered = append(r.plan.Uncovered, w.name)
		}
	}

	for _, name := range slices.Concat(r.Keep, r.Empty) {
		if !slices.Contains(lacking, name) {
			return nil, invalidArgument("volume %.70q needs no choice.\n"+
				"--keep-volume and --empty-volume take the full name of a volume that has no\n"+
				"checkpoint or backup to go back to. Such volumes: %s",
				name, cmp.Or(strings.Join(lacking, ", "), "none"))
		}
	}
	if len(r.plan.Uncovered) > 0 && !r.OnlyPlans {
		return nil, r.refuseUncovered(snap, specs)
	}
	return volumes, nil
}

// hasRunWith reports whether a task of the stack has run with the named volume.
func hasRunWith(snap *store.Snapshot, stack, volume string) bool {
	for _, s := range snap.StackServices(stack) {
		for t := range snap.TasksByService(s.ID) {
			if homes.HasRun(t) && slices.Contains(homes.Names(t), volume) {
				return true
			}
		}
	}
	return false
}

func (r *restoreRequest) refuseUncovered(snap *store.Snapshot, specs rollout.Specs) error {
	names := r.plan.Uncovered
	lines := []string{
		"the stack writes to " + text.List(names) + ", which the restore point lacks.",
		"Nothing was changed. Choose for each volume:",
		"  --keep-volume " + names[0] + "    keeps today's data",
		"  --empty-volume " + names[0] + "   starts empty, and sets today's data aside",
	}
	if dumps := r.listDumpsOf(names, specs); len(dumps) > 0 {
		lines = append(lines, "To load the dump in "+text.List(dumps)+", start the database's volume empty.")
	}

	// Only a user who asks for it reads a retired repository.
	for p := range store.List[*cluster.BackupPlace](snap) {
		if p.Spec.Retired && r.Backup != nil && r.Backup.From == "" {
			lines = append(lines, "For backups from before the keys were rotated, add --from "+p.Spec.Name+".")
		}
	}
	return refusal("%s", strings.Join(lines, "\n"))
}

// listDumpsOf names the point's volumes that may hold a dump of the lacking volumes, because one service mounts both.
func (r *restoreRequest) listDumpsOf(lacking []string, specs rollout.Specs) (names []string) {
	for _, spec := range specs {
		mounted := homes.Names(homes.NextTask(&cluster.Service{Service: swarm.Service{Spec: spec}}, 1))
		for _, v := range r.point.volumes {
			if v.holdsDump && slices.Contains(mounted, v.name) && slices.ContainsFunc(mounted, isAmong(lacking)) {
				names = addSorted(names, v.name)
			}
		}
	}
	return names
}

// findOrMakeRecord returns a copy of the record that gets the data, or a new record and true.
func findOrMakeRecord(snap *store.Snapshot, stack string, pv pointVolume, now time.Time) (*cluster.Volume, bool) {
	v, exists := store.Get[*cluster.Volume](snap, pv.id)
	if !exists {
		v, exists = snap.VolumeAt(pv.node, pv.name)
	}
	if exists {
		return v.Clone().(*cluster.Volume), false
	}

	// The slots are dated now, so that they leave any other volume of that name.
	users := slices.Clone(pv.users)
	for i := range users {
		users[i].At = now
	}
	return &cluster.Volume{
		ID:     cluster.NewID(),
		Name:   pv.name,
		Home:   pv.node,
		Epoch:  1,
		Owners: []string{cluster.StackOwner(stack)},
		Users:  users,
		UsedAt: now,
	}, true
}

// checkRestorable returns why a move of a stack's restore cannot begin.
func checkRestorable(snap *store.Snapshot, v *cluster.Volume, move *cluster.VolumeMove, isNew bool) error {
	if err := checkUnshared(snap, move.Stack, v); err != nil {
		return err
	}

	target, _ := snap.Node(move.To)
	host, isLost := homes.Hostname(snap, move.To), !isNew && homes.IsLost(snap, v)
	isUp := func(node string) bool { return homes.IsUp(snap, node) }
	switch {
	case !isUp(move.To) && move.Source == cluster.SourceCheckpoint:
		return fmt.Errorf("its checkpoint is on %s, which is down.\nWait for it, or use 'shoal stack restore'", host)
	case !isUp(move.To):
		return fmt.Errorf("%s is down: wait for that node, or run 'shoal volume forget %s'", host, v.Name)
	case target.FeatureLevel() < cluster.Level6 && move.Source != cluster.SourceBackup,
		target.FeatureLevel() < cluster.Level7 && move.Source == cluster.SourceAside:
		return fmt.Errorf("%s needs a newer version of Shoal", host)
	case isNew && homes.Load(snap).Occupies(move.To, v.Name):
		return fmt.Errorf("%s has another volume of that name", host)
	case isNew:
		return homes.CheckVersion(target)
	case v.Moving != nil && v.Moving.Stack != move.Stack: // this restore supersedes an earlier one
		return errors.New("it is moving: wait, or run 'shoal volume move --cancel'")
	case v.HomeReport().External:
		return errors.New("it mounts another file system")
	case isLost && slices.ContainsFunc(homes.CopyNodes(v), isUp):
		return errors.New("its replicas are all that is left of its latest data: run 'shoal volume recover' first")
	}

	isThis := func(other *cluster.Volume) bool { return other.ID == v.ID }
	return homes.Load(snap).GroupOf(v).Only(isThis).CheckVacancy(target)
}

// checkRightsToData keeps an operator from replacing the data of a service that only an admin may change. It need not
// look at the restored specs: a change to such a spec is refused anyway.
func checkRightsToData(ctx context.Context, snap *store.Snapshot, stack string, v *cluster.Volume) error {
	who, isPerson := roles.PersonFrom(ctx)
	if !isPerson {
		return nil
	}

	for _, s := range snap.StackServices(stack) {
		inForce, _ := s.InForce()
		for _, version := range []*cluster.Service{s, inForce} {
			if !mayMount(version, v) {
				continue
			}
			if err := who.CheckDataChange(snap, &version.Spec, v.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// mayMount reports whether a task of the service mounts the volume, or would. A volume's name may contain the slot.
func mayMount(s *cluster.Service, v *cluster.Volume) bool {
	mountsInSlot := func(slot int) bool { return slices.Contains(homes.Names(homes.NextTask(s, slot)), v.Name) }
	return mountsInSlot(1) || slices.ContainsFunc(v.Users, func(u cluster.VolumeUser) bool { return mountsInSlot(u.Slot) })
}

// checkUnshared returns an error if a service outside the stack uses the volume. It does not name that service,
// which the user may not see.
func checkUnshared(snap *store.Snapshot, stack string, v *cluster.Volume) error {
	if len(v.Owners) > 0 && !slices.Contains(v.Owners, cluster.StackOwner(stack)) {
		return errors.New("it belongs to another stack or service")
	}

	hasEnded := func(t *cluster.Task) bool { return !homes.IsLive(t) }
	running := slices.DeleteFunc(homes.TasksWith(snap, v.Home, v.Name), hasEnded)
	for _, t := range slices.Concat(running, homes.Uses(snap, v)) {
		if t.Labels[cluster.LabelStack] != stack {
			return errors.New("a service outside the stack mounts it too.\n" +
				"Remove that mount first; 'shoal volume ls --swarm' shows the service")
		}
	}
	return nil
}

// writeNotes adds to the plan what a person should know before and after the restore.
func (r *restoreRequest) writeNotes(specs rollout.Specs, dumps []string) {
	notes := slices.Clone(r.point.notes)

	var times []time.Time
	for _, v := range r.point.volumes {
		times = append(times, v.at)
	}
	slices.SortFunc(times, time.Time.Compare)
	if len(times) > 1 && times[len(times)-1].After(times[0]) {
		gap := times[len(times)-1].Sub(times[0]).Truncate(time.Second) + time.Second
		notes = append(notes, fmt.Sprintf("The volumes were copied at different moments, up to %s apart.", gap))
	}

	if len(r.Keep) > 0 {
		notes = append(notes, "Today's data stays in "+text.List(r.Keep)+", and may not fit the rest.")
	}

	outside := "Data outside the stack's volumes, such as an external database, stays as it is."
	if paths := listUntrackedPaths(specs); len(paths) > 0 {
		outside += " That includes " + text.ListSome(paths, 5) + "."
	}
	r.plan.Notes, r.plan.NextSteps = append(notes, outside), nil

	for _, dump := range dumps {
		r.plan.Notes = append(r.plan.Notes, "Afterwards, you have to load the dump in "+dump+".")
		r.plan.NextSteps = append(r.plan.NextSteps, describeDumpSteps(specs, dump)...)
	}
}

// listUntrackedPaths names the written mounts of host folders and of other drivers' volumes.
func listUntrackedPaths(specs rollout.Specs) (paths []string) {
	for name, spec := range specs {
		for _, m := range spec.TaskTemplate.ContainerSpec.Mounts {
			isFolder := m.Type == mount.TypeBind && path.Ext(m.Source) != ".sock"
			if !m.ReadOnly && (isFolder || !homes.HasLocalDriver(m)) {
				paths = addSorted(paths, m.Target+" of "+name)
			}
		}
	}
	return paths
}

// describeDumpSteps tells a person how to load the dump in a volume.
func describeDumpSteps(specs rollout.Specs, volume string) []string {
	load := "The database does not have its data yet. Stop the services that write to it, and load the dump in " +
		volume + " with the database's client."
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		spec := specs[name]
		mounts := spec.TaskTemplate.ContainerSpec.Mounts
		hasDump := func(m mount.Mount) bool { return template.FirstVolumeName(&spec, m.Source) == volume }
		if i := slices.IndexFunc(mounts, hasDump); i >= 0 {
			load += fmt.Sprintf(" It is at %s in: 'shoal exec -it %s.1 sh'", mounts[i].Target, name)
			break
		}
	}

	resume := "Its backups are paused, because their hook would overwrite the dump. " +
		"After loading it, resume them: 'shoal volume backup " + volume + "'"
	return []string{load, resume}
}

// adaptLosses returns what a restore takes away, given the losses of its specs alone. before is the cluster state
// without the restore, and after has its secrets.
func (s *submission) adaptLosses(found []losses.Loss, before, after *store.Snapshot) []losses.Loss {
	if s.kind != kindRestore {
		return found
	}

	// The usual warning about a changed secret is the wrong way round here: the data needs the old value.
	found = slices.DeleteFunc(found, func(l losses.Loss) bool { return l.Kind == shoalapi.AllowSecrets })
	for _, name := range s.listRevertedSecrets(before, after) {
		found = append(found, losses.Loss{
			Kind: shoalapi.AllowSecrets,
			Text: "secret " + name + " has changed since then. The data knows only its old value, so the services " +
				"get that back. If it was leaked, change it again",
			Advice: "choose a later restore point",
		})
	}

	// For other stacks, the client's question about the plan is enough.
	if loadStack(before, s.stack).IsProtected {
		found = append(found, losses.Loss{
			Kind:   shoalapi.AllowData,
			Text:   "the stack loses what was written since the restore point",
			Advice: "to take back only the code, use a plain 'shoal stack rollback'",
		})
	}
	return found
}

// listRevertedSecrets names the secrets whose values in the submission are not the current ones.
func (s *submission) listRevertedSecrets(before, after *store.Snapshot) (names []string) {
	for _, service := range s.Services {
		for _, ref := range fileReferences(&service.Spec) {
			restored, isSecret := store.Get[*cluster.SecretData](after, *ref.id)
			current, exists := store.Get[*cluster.SecretData](before, ref.latest(before).ID)
			if isSecret && exists && !bytes.Equal(restored.Data, current.Data) {
				names = addSorted(names, ref.name)
			}
		}
	}
	return names
}
