// Package disaster answers what the loss of all machines would cost, and how a swarm comes back. It does no I/O.
//
//  1. [DescribeBackups] lists what is saved where, while the swarm lives.
//  2. [Plan] takes the records of a backup, and chooses a new machine for each old node and a backup for each volume.
//  3. [Rewrite] turns those records into the ones with which the first machine starts: no old node, no running task,
//     and the plan.
//  4. The planner reconcile/restore carries the plan out, and [DescribeRestore] tells how far it is.
//
// See docs/internals/design/backups.md.
package disaster

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/passwords"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

const (
	// namesShown limits the names in one line.
	namesShown = 8
	// unpackedFactor estimates the room that an image takes with its unpacked layers, by its size.
	unpackedFactor = 3
)

// Plan completes a plan that has its records, images and machines. backups holds those of each place, the oldest first.
// It returns an error if the machines cannot take the swarm.
func Plan(snap *store.Snapshot, plan *cluster.RestorePlan, backups map[string][]cluster.Backup) error {
	if err := checkMachines(plan.Machines); err != nil {
		return err
	}

	volumes := listVolumes(snap)
	chooseBackups(snap, plan, volumes, backups)

	if plan.Images.ID != "" {
		for _, img := range NeededImages(snap) {
			plan.Images.Size += img.Size
		}
	}

	heirs := chooseHeirs(snap, plan, volumes)
	passLabels(snap, plan, heirs)
	placeVolumes(plan, volumes, heirs)
	for i, v := range volumes {
		if plan.Volumes[i].Backup.ID == "" {
			plan.Volumes[i].Problem = describeLack(v, plan.Volumes[i].Ref) + describeHookVolume(plan, v, volumes)
		}
	}

	plan.Warnings = slices.Concat(plan.Warnings, listWarnings(snap, plan), warnOfLaterVolumes(snap, plan, backups))
	_, pauses := pauseUpdates(snap, plan)
	plan.Warnings = slices.Concat(plan.Warnings, warnOfMismatches(snap, plan, volumes), pauses)
	plan.Warnings = append(plan.Warnings, warnOfOutdatedBackups(plan, volumes, backups)...)
	plan.Warnings = append(plan.Warnings, warnOfPasswords(snap, plan)...)
	plan.Warnings = append(plan.Warnings, noteLocalVolumes(snap, plan, volumes)...)
	return checkRoom(plan)
}

func checkMachines(machines []cluster.RestoreMachine) error {
	if len(machines) == 0 {
		return errors.New("a restore needs a machine")
	}

	seen := map[string]bool{"": true}
	for _, m := range machines {
		if seen[m.Hostname] {
			return fmt.Errorf("the hostname %q does not tell the machines apart: give each its own", m.Hostname)
		}
		seen[m.Hostname] = true
	}
	return nil
}

// listVolumes returns the volumes with data by name, and of one name those first that a task needs.
func listVolumes(snap *store.Snapshot) (all []*cluster.Volume) {
	for v := range store.List[*cluster.Volume](snap) {
		if homes.HoldsData(v) && snap.PreviewOf(v) == nil {
			all = append(all, v)
		}
	}

	slices.SortStableFunc(all, func(a, b *cluster.Volume) int {
		if a.Name != b.Name {
			return cmp.Compare(a.Name, b.Name)
		}
		return cmp.Or(len(homes.Needs(snap, b))-len(homes.Needs(snap, a)), cmp.Compare(a.Home, b.Home))
	})
	return all
}

// NeededImages returns the swarm's images from which services make their tasks, or will in a rollout.
func NeededImages(snap *store.Snapshot) (all []*cluster.Image) {
	ids := snap.CurrentImages()
	for s := range store.List[*cluster.Stack](snap) {
		for spec := range s.Specs() {
			for id := range cluster.SwarmImageIDs(&spec.TaskTemplate) {
				ids[id] = true
			}
		}
	}

	for img := range store.List[*cluster.Image](snap) {
		if ids[img.ID] {
			all = append(all, img)
		}
	}
	return all
}

// ChooseBackup takes the volume's last whole backup before end, which may be zero. It prefers those that continue the
// record: a home that was replaced may have gone on with old data.
func ChooseBackup(
	snap *store.Snapshot, v *cluster.Volume, backups map[string][]cluster.Backup, end time.Time,
) cluster.RestoreVolume {
	recorded := v.BackupState().ID
	continues := func(b cluster.Backup) bool {
		return b.Epoch >= v.Epoch || recorded != "" && strings.HasPrefix(b.ID, recorded)
	}

	best := cluster.RestoreVolume{ID: v.ID, Ref: homes.Ref(snap, v)}
	for _, place := range slices.Sorted(maps.Keys(backups)) {
		for _, b := range backups[place] {
			if b.VolumeID != v.ID || cluster.IsAnchor(v.Name) { // an anchor's backup lacks its folder
				continue
			}

			best.LastEpoch = max(best.LastEpoch, b.Epoch)
			switch {
			case b.Incomplete, !end.IsZero() && !b.At.Before(end), b.Unconfirmed && b.Epoch < best.Backup.Epoch:
			case continues(b) && !continues(best.Backup),
				continues(b) == continues(best.Backup) && b.At.After(best.Backup.At):
				best.Place, best.Backup = place, b
			}
		}
	}

	return best
}

// placeVolumes sends each volume with a backup to the heir of its home, which takes one of each name.
func placeVolumes(plan *cluster.RestorePlan, volumes []*cluster.Volume, heirs map[string]*cluster.RestoreMachine) {
	taken := map[[2]string]bool{}
	for i, v := range volumes {
		planned, to := &plan.Volumes[i], heirs[v.Home].Hostname
		switch key := [2]string{to, v.Name}; {
		case planned.Backup.ID == "":
		case taken[key]:
			planned.Problem = fmt.Sprintf("does not fit beside another replica's on %s. With one more node: "+
				"shoal volume restore --to NODE %s", to, v.ID)
		default:
			planned.To, taken[key] = to, true
		}
	}
}

func describeLack(v *cluster.Volume, ref string) string {
	if ref != v.Name {
		ref = v.ID // the short form changes with the homes of its namesakes
	}

	if cluster.IsAnchor(v.Name) {
		return "stands for a folder of its node, which no backup has. Fill the folder, then: shoal volume forget " + ref
	}
	return "has no backup, so its tasks wait. To start them empty: shoal volume forget " + ref
}

// describeHookVolume names a restored volume with a backup hook that the tasks of a volume without a backup use too, or
// returns "". What the hook writes there is unknown: it may be a dump, or an archive of PostgreSQL's log.
func describeHookVolume(plan *cluster.RestorePlan, v *cluster.Volume, volumes []*cluster.Volume) string {
	usesV := func(u cluster.VolumeUser) bool {
		return slices.ContainsFunc(v.Users, func(o cluster.VolumeUser) bool { return o.Service == u.Service })
	}

	for i, other := range volumes {
		planned := plan.Volumes[i]
		if other.Settings.Backup.Before != "" && planned.To != "" && slices.ContainsFunc(other.Users, usesV) {
			return fmt.Sprintf("\nThe same service uses %s, which has a backup and a hook (%s), so you may be able "+
				"to rebuild the data from there. If the hook overwrites a dump, take a copy: "+
				"shoal volume restore --from %s --id %.8s --to %s old-dump",
				other.Name, cluster.LabelBefore, planned.Place, planned.Backup.ID, planned.To)
		}
	}
	return ""
}

func checkRoom(plan *cluster.RestorePlan) error {
	needs := map[string]int64{plan.Machines[0].Hostname: plan.Images.Size * unpackedFactor}
	for _, v := range plan.Volumes {
		needs[v.To] += v.Backup.Size
	}

	var errs []error
	for _, m := range plan.Machines {
		if needs[m.Hostname] > m.Room {
			errs = append(errs, fmt.Errorf("the disk of %s is too small: it has room for %s, "+
				"and its part of the backups takes %s. Use a larger disk, or more machines",
				m.Hostname, text.Size(max(m.Room, 0)), text.Size(needs[m.Hostname])))
		}
	}
	return errors.Join(errs...)
}

func listWarnings(snap *store.Snapshot, plan *cluster.RestorePlan) (warnings []string) {
	if count := len(NeededImages(snap)); count > 0 && plan.Images.ID == "" {
		warnings = append(warnings, text.Count(count, "image")+" that only the swarm had will be missing: deploy again")
	}

	for _, part := range listUntracked(snap) {
		warnings = append(warnings, fmt.Sprintf("%s %s starts empty: %s", part.Kind, part.Name, part.Risk+part.Note))
	}

	for svc := range store.List[*cluster.Service](snap) {
		p := svc.Spec.TaskTemplate.Placement
		runsIt := func(m cluster.RestoreMachine) bool { return cluster.SupportsPlatform(p.Platforms, m.Platform) }
		if p != nil && !slices.ContainsFunc(plan.Machines, runsIt) {
			warnings = append(warnings, "the image of "+svc.Spec.Name+" is for another processor than the machines'")
		}
	}

	if c := snap.Console(); c != nil && net.ParseIP(c.Spec.Host) != nil && !plan.Drill {
		warnings = append(warnings, fmt.Sprintf("tokens lead to %s. For a new address, set SHOAL_HOST beside them, "+
			`and run: shoal console serve --host ""`, c.Spec.Host))
	}

	if addrs := snap.Swarm().FloatingAddresses(); len(addrs) > 0 && !plan.Drill {
		warnings = append(warnings, fmt.Sprintf("the managers take the floating address %s if it is in their subnet. "+
			"Names that point to it need no new DNS records", addrs[0]))
	}

	if snap.Swarm().Spec.EncryptionConfig.AutoLockManagers {
		warnings = append(warnings, "managers lock at a restart, with the old key. To see it: shoal swarm unlock-key")
	}
	return warnings
}

// warnOfLaterVolumes names the volumes with backups that are newer than the records, which do not know them.
func warnOfLaterVolumes(snap *store.Snapshot, plan *cluster.RestorePlan, backups map[string][]cluster.Backup) []string {
	names := map[string]bool{}
	for _, list := range backups {
		for _, b := range list {
			_, known := store.Get[*cluster.Volume](snap, b.VolumeID)
			if !known && b.At.After(plan.Records.At) && (plan.At.IsZero() || b.At.Before(plan.At)) {
				names[b.Volume] = true
			}
		}
	}

	if len(names) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the cluster state lacks volumes that were saved later (%s): see shoal volume restore",
		text.ListSome(slices.Sorted(maps.Keys(names)), namesShown))}
}

// warnOfMismatches names the stacks whose code does not match the backups of their volumes.
func warnOfMismatches(snap *store.Snapshot, plan *cluster.RestorePlan, volumes []*cluster.Volume) (warnings []string) {
	warned := map[string]bool{"": true}
	for i, v := range volumes {
		_, stack := v.Subject()
		if warned[stack] || plan.Volumes[i].Backup.ID == "" {
			continue
		}

		if warning := describeMismatch(snap, stack, v.Name, plan.Volumes[i].Backup); warning != "" {
			warned[stack] = true
			warnings = append(warnings, warning)
		}
	}
	return warnings
}

func describeMismatch(snap *store.Snapshot, stack, volume string, b cluster.Backup) string {
	needed := rollout.NeededMark(snap, stack)
	isLater := func(revision *cluster.Config) bool { return revision.CreatedAt.After(b.At) }

	switch mismatch := b.DataMark().DescribeMismatch(needed); {
	case b.DataMark().Lacks(needed):
		return fmt.Sprintf("the backup of %s %s. Deploy stack %s after the restore, which runs the migrations, "+
			"or choose a time before that revision with --at", volume, mismatch, stack)
	case mismatch != "":
		return fmt.Sprintf("the backup of %s %s of stack %s", volume, mismatch, stack)
	case needed.IsZero() && slices.ContainsFunc(snap.Revisions(stack), isLater): // it may migrate in its own way
		return fmt.Sprintf("stack %s was deployed after the backup of %s. "+
			"If that ran a migration, repeat it with shoal service run, or choose a time before the deploy with --at",
			stack, volume)
	}
	return ""
}

// warnOfPasswords names the services whose passwords have changed since the backups of their volumes. The cluster state
// is saved after each change, but a volume only by its schedule.
func warnOfPasswords(snap *store.Snapshot, plan *cluster.RestorePlan) (warnings []string) {
	warned := map[cluster.EarlierPassword]bool{}
	for _, planned := range plan.Volumes {
		v, exists := store.Get[*cluster.Volume](snap, planned.ID)
		if !exists || planned.Backup.ID == "" {
			continue
		}

		earlier, found := passwords.ListEarlier(snap, v).Find(planned.Backup.At)
		if !found || warned[earlier] {
			continue
		}
		warned[earlier] = !plan.Drill // a stack restore covers all volumes, and a backup only one

		// The time just before the change also includes the backups that the stack's other volumes got a little later.
		at := earlier.Until.Add(-time.Second)
		if at.Before(planned.Backup.At) {
			at = planned.Backup.At
		}

		advice := earlier.Advise(at)
		if plan.Drill { // the user's client talks to production, which needs no restore
			advice = "To have a backup with the present password, run in production: shoal volume backup " + planned.Ref
		}
		warnings = append(warnings, earlier.Describe("the backup of "+v.Name)+".\n"+advice)
	}
	return warnings
}
