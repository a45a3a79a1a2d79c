package restorepoint

import (
	"cmp"
	"context"
	"crypto/sha256"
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
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// Request is the restore of a point, with a user's choices.
type Request struct {
	shoalapi.StackRestore
	Point *Point
	// Plan and Records are the results of the last attempt. The records have their moves, and are not written yet.
	Plan    shoalapi.StackRestorePlan
	Records []*cluster.Volume
}

// Key returns the [cluster.DataRestore.Point] of the request.
func (r *Request) Key() string {
	choices := fmt.Appendf(nil, "%q %q %q", r.Point.ID, strlist.AddSorted(nil, r.Keep...),
		strlist.AddSorted(nil, r.Empty...))
	return fmt.Sprintf("%.16x", sha256.Sum256(choices))
}

// Rehearsal is the result of giving the services their restored specs on a copy of the cluster state.
type Rehearsal struct {
	Stack string
	Specs rollout.Specs
	// Written has the records of the local volumes to which those specs write, by name.
	Written map[string][]*cluster.Volume
	// Before is the cluster state without the restore. After has the specs, and Changes is the rollout that writes them.
	Before, After *store.Snapshot
	Changes       *cluster.Rollout
	// Notes are further sentences for the plan.
	Notes []string
}

// PlanVolumes checks the volumes of a restore, and completes its plan. It returns nil for a restore without volumes.
func (r *Request) PlanVolumes(ctx context.Context, s Rehearsal) (*cluster.DataRestore, error) {
	snap, now := s.Before, s.Changes.StartedAt
	volumes, err := r.chooseVolumes(s)
	if err != nil {
		return nil, err
	}

	dumps := r.listDumpsOf(slices.Concat(r.Keep, r.Empty), s.Specs)
	restore := &cluster.DataRestore{Point: r.Key(), Phase: cluster.PhaseFetching}
	r.Records, r.Plan.Volumes = nil, nil
	for _, pv := range volumes {
		v, isNew := findOrMakeRecord(snap, s.Stack, pv, now)
		move := &cluster.VolumeMove{
			ID:         cluster.NewID(),
			To:         cmp.Or(pv.node, v.Home),
			Source:     pv.source(),
			Step:       cluster.StepCopying,
			Backup:     pv.backup,
			Checkpoint: pv.checkpoint,
			Stack:      s.Stack,
			AsideEpoch: pv.aside.Epoch,
			AsideMark:  pv.aside.SetAside.DataMark,
			Since:      now,
			Requested:  true,
		}
		if err := checkRestorable(snap, v, move, isNew); err != nil {
			return nil, apierr.Refusal("volume %s cannot be restored: %v", v.Name, err)
		}
		if err := checkRightsToData(ctx, snap, s.Stack, v); err != nil {
			return nil, err
		}
		if err := checkRoomForOldData(ctx, snap, v, move); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(r.Records, func(other *cluster.Volume) bool { return other.ID == v.ID }) {
			return nil, apierr.Refusal("the restore point has two versions of volume %s for one node", v.Name)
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
		r.Records, r.Plan.Volumes = append(r.Records, v), append(r.Plan.Volumes, shown)
		restore.Volumes = append(restore.Volumes, cluster.VolumeSwap{
			ID:        v.ID,
			Name:      v.Name,
			Move:      move.ID,
			HoldsDump: slices.Contains(dumps, v.Name),
		})
	}

	r.writeNotes(s.Specs, dumps)
	r.Plan.Notes = slices.Concat(r.Plan.Notes, describeServiceChanges(snap, s.Changes), s.Notes)
	if len(restore.Volumes) == 0 {
		return nil, nil
	}

	if err := CheckRestart(s.After, s.Stack, now); err != nil {
		return nil, fmt.Errorf("%w.\nNothing was changed. To go on without that service, stop it first", err)
	}
	r.Plan.Notes = slices.Concat(describeDowntime(snap, s.Stack), r.Plan.Notes, describeUndo(snap, s.Stack))
	return restore, nil
}

// chooseVolumes returns the volumes to replace: those of the point, and those that start empty. It refuses a request
// that makes no choice for another written volume, unless that only asks for the plan.
func (r *Request) chooseVolumes(s Rehearsal) ([]pointVolume, error) {
	snap, stack := s.Before, s.Stack
	volumes, covered := slices.Clone(r.Point.volumes), map[string]bool{}
	for _, pv := range volumes {
		v, _ := findOrMakeRecord(snap, stack, pv, time.Time{})
		covered[v.ID], covered[v.Name] = true, true
	}

	var lacking []string
	r.Plan.Uncovered = nil
	for _, name := range slices.Sorted(maps.Keys(s.Written)) {
		// Replicas on several nodes have a record each, and the point may lack some of them.
		others := slices.DeleteFunc(slices.Clone(s.Written[name]), func(v *cluster.Volume) bool { return covered[v.ID] })
		if covered[name] && len(others) == 0 {
			continue
		}

		lacking = append(lacking, name)
		switch isKept, isEmptied := slices.Contains(r.Keep, name), slices.Contains(r.Empty, name); {
		case isKept && isEmptied:
			return nil, apierr.Invalid("volume %s cannot both keep its data and start empty", name)
		case isKept:
		case isEmptied && len(others) == 0 && hasRunWith(snap, stack, name):
			return nil, apierr.Refusal("the swarm does not track the data of volume %s, and cannot empty it", name)
		case isEmptied:
			for _, v := range others {
				volumes = append(volumes, pointVolume{name: v.Name, id: v.ID})
			}
		default:
			r.Plan.Uncovered = append(r.Plan.Uncovered, name)
		}
	}

	for _, name := range slices.Concat(r.Keep, r.Empty) {
		if !slices.Contains(lacking, name) {
			return nil, apierr.Invalid("volume %.70q needs no choice.\n"+
				"--keep-volume and --empty-volume take the full name of a volume that has no\n"+
				"checkpoint or backup to go back to. Such volumes: %s",
				name, cmp.Or(strings.Join(lacking, ", "), "none"))
		}
	}
	if len(r.Plan.Uncovered) > 0 && !r.OnlyPlans {
		return nil, r.refuseUncovered(snap, s.Specs)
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

func (r *Request) refuseUncovered(snap *store.Snapshot, specs rollout.Specs) error {
	names := r.Plan.Uncovered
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
	return apierr.Refusal("%s", strings.Join(lines, "\n"))
}

// listDumpsOf names the point's volumes that may hold a dump of the lacking volumes, because one service mounts both.
func (r *Request) listDumpsOf(lacking []string, specs rollout.Specs) (names []string) {
	for _, spec := range specs {
		mounted := homes.Names(homes.NextTask(&cluster.Service{Service: swarm.Service{Spec: spec}}, 1))
		for _, v := range r.Point.volumes {
			if v.holdsDump && slices.Contains(mounted, v.name) && slices.ContainsFunc(mounted, strlist.Among(lacking)) {
				names = strlist.AddSorted(names, v.name)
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
	if err := CheckUnshared(snap, move.Stack, v); err != nil {
		return err
	}

	target, _ := snap.Node(move.To)
	host, isLost := homes.Hostname(snap, move.To), !isNew && homes.IsLost(snap, v)
	isUp := func(node string) bool { return homes.IsUp(snap, node) }
	switch {
	case !isUp(move.To) && move.Source == cluster.SourceCheckpoint && !HasBackupRepository(snap):
		return fmt.Errorf("its checkpoint is on %s, which is down.\nWait for it", host)
	case !isUp(move.To) && move.Source == cluster.SourceCheckpoint:
		return fmt.Errorf("its checkpoint is on %s, which is down.\nWait for it, or use 'shoal stack restore %s'",
			host, move.Stack)
	case !isUp(move.To) && move.Source == cluster.SourceAside:
		return fmt.Errorf("that data is on %s, which is down.\nWait for it, or add --keep-volume %s", host, v.Name)
	case !isUp(move.To) && move.Source == cluster.SourceBackup && !isNew:
		// After `volume forget`, the newest backup would soon be that of an empty volume.
		return fmt.Errorf("%s is down.\nWait for it, or first run 'shoal volume restore --to NODE %s'",
			host, homes.Ref(snap, v))
	case !isUp(move.To):
		return fmt.Errorf("%s is down: wait for that node, or run 'shoal volume forget %s'", host, v.Name)
	case isNew && homes.Load(snap).Occupies(move.To, v.Name):
		return fmt.Errorf("%s has another volume of that name", host)
	case isNew:
		return nil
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

// CheckUnshared returns an error if a service outside the stack uses the volume. It does not name that service,
// which the user may not see.
func CheckUnshared(snap *store.Snapshot, stack string, v *cluster.Volume) error {
	if len(v.Owners) > 0 && !slices.Contains(v.Owners, cluster.StackOwner(stack)) {
		return errors.New("it belongs to another stack or service")
	}

	if isMountedOutside(snap, stack, v) {
		return errors.New("a service outside the stack mounts it too.\n" +
			"Remove that mount first; 'shoal volume ls --swarm' shows the service")
	}
	return nil
}

// isMountedOutside reports whether a service outside the stack mounts the volume.
func isMountedOutside(snap *store.Snapshot, stack string, v *cluster.Volume) bool {
	hasEnded := func(t *cluster.Task) bool { return !homes.IsLive(t) }
	running := slices.DeleteFunc(homes.TasksWith(snap, v.Home, v.Name), hasEnded)

	isOutside := func(t *cluster.Task) bool { return t.Labels[cluster.LabelStack] != stack }
	return slices.ContainsFunc(slices.Concat(running, homes.Uses(snap, v)), isOutside)
}

// writeNotes adds to the plan what a person should know before and after the restore.
func (r *Request) writeNotes(specs rollout.Specs, dumps []string) {
	notes := slices.Clone(r.Point.notes)

	var times []time.Time
	for _, v := range r.Point.volumes {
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
	r.Plan.Notes, r.Plan.NextSteps = append(notes, outside), nil

	for _, dump := range dumps {
		r.Plan.Notes = append(r.Plan.Notes, "If "+dump+" holds a dump, you have to load the dump afterwards.")
		r.Plan.NextSteps = append(r.Plan.NextSteps, describeDumpSteps(specs, dump)...)
	}
}

// listUntrackedPaths names the written mounts of host folders and of other drivers' volumes.
func listUntrackedPaths(specs rollout.Specs) (paths []string) {
	for name, spec := range specs {
		for _, m := range spec.TaskTemplate.ContainerSpec.Mounts {
			isFolder := m.Type == mount.TypeBind && path.Ext(m.Source) != ".sock"
			if !m.ReadOnly && (isFolder || !homes.HasLocalDriver(m)) {
				paths = strlist.AddSorted(paths, m.Target+" of "+name)
			}
		}
	}
	return paths
}

// describeDumpSteps tells a person how to load the dump in a volume.
func describeDumpSteps(specs rollout.Specs, volume string) []string {
	load := "The database does not have its data yet. If " + volume + " holds a dump, " +
		"stop the services that write to the database, and load the dump with the database's client."
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		spec := specs[name]
		mounts := spec.TaskTemplate.ContainerSpec.Mounts
		hasDump := func(m mount.Mount) bool { return template.FirstVolumeName(&spec, m.Source) == volume }
		if i := slices.IndexFunc(mounts, hasDump); i >= 0 {
			load += fmt.Sprintf(" It is at %s in: 'shoal exec -it %s.1 sh'", mounts[i].Target, name)
			break
		}
	}

	resume := "Its backups are paused, because their hook could overwrite a dump. " +
		"Once the data is back, resume them: 'shoal volume backup " + volume + "'"
	return []string{load, resume}
}
