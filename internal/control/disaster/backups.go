package disaster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// The kinds of a [shoalapi.BackupPart].
const (
	partRecords = "records"
	partImages  = "images"
	partVolume  = "volume"
)

// The risks for which there is advice.
const (
	riskNoBackup = "no backup"
	riskByHand   = "saved only by hand"
	riskOwnDisk  = "the backup repository is on the swarm's own disk"
)

const (
	riskNotYet    = "not saved yet"
	riskLifecycle = "a lifecycle rule of the bucket makes backups unreadable"
)

// DescribeBackups returns what would be lost with all machines. ownDisks has the names of the places that would too.
func DescribeBackups(snap *store.Snapshot, ownDisks map[string]bool, now time.Time) shoalapi.BackupStatus {
	s := shoalapi.BackupStatus{Parts: describeSwarmParts(snap, now), Advice: []string{}}
	for _, v := range listVolumes(snap) {
		s.Parts = append(s.Parts, describeVolume(snap, v, now))
	}
	s.Parts = slices.Concat(s.Parts, listUntracked(snap), listUnsavedMounts(snap))

	isSafe := map[string]bool{} // one good place is enough for the records
	for i, p := range s.Parts {
		switch hasNoOtherRisk := p.Risk == "" || p.Risk == riskNotYet; {
		case hasNoOtherRisk && ownDisks[p.Place]:
			s.Parts[i].Risk = riskOwnDisk
		case hasNoOtherRisk && hasUnsafeLifecycle(snap, p.Place):
			s.Parts[i].Risk = riskLifecycle
		case p.Risk == "" && p.Kind != partVolume:
			isSafe[p.Kind] = true
		}
	}

	atRisk := slices.DeleteFunc(slices.Clone(s.Parts), func(p shoalapi.BackupPart) bool {
		return p.Risk == "" || isSafe[p.Kind]
	})
	if len(atRisk) > 0 {
		s.Summary, s.Advice = summarize(atRisk), append(s.Advice, advise(snap, atRisk, ownDisks)...)
	}
	return s
}

func hasUnsafeLifecycle(snap *store.Snapshot, place string) bool {
	p, ok := store.Get[*cluster.BackupPlace](snap, place)
	return ok && slices.ContainsFunc(p.Protections, func(protection cluster.BackupProtection) bool {
		return protection.Kind == cluster.ProtectionLifecycle && protection.Lapse != ""
	})
}

func describeSwarmParts(snap *store.Snapshot, now time.Time) (parts []shoalapi.BackupPart) {
	kinds := []string{partRecords}
	if len(NeededImages(snap)) > 0 {
		kinds = append(kinds, partImages)
	}

	places := slices.Collect(store.List[*cluster.BackupPlace](snap))
	lack := riskByHand
	if len(places) == 0 {
		lack = riskNoBackup
	}

	places = slices.DeleteFunc(places, func(p *cluster.BackupPlace) bool { return !p.Cover.Records })
	for _, kind := range kinds {
		if len(places) == 0 {
			parts = append(parts, shoalapi.BackupPart{Kind: kind, Risk: lack})
		}
		for _, p := range places {
			parts = append(parts, describeSave(snap, p, kind, now))
		}
	}
	return parts
}

func describeSave(snap *store.Snapshot, p *cluster.BackupPlace, kind string, now time.Time) shoalapi.BackupPart {
	save, digest := p.Saves.Records, DigestRecords
	if kind == partImages {
		save, digest = p.Saves.Images, DigestImages
	}

	part := shoalapi.BackupPart{
		Kind:     kind,
		Place:    p.Spec.Name,
		SavedAt:  save.At,
		TestedAt: save.At,
		Risk:     homes.DescribeLapse(save.BackupOutcome, now),
	}

	switch {
	case part.Risk != "":
	case save.At.IsZero():
		part.Risk = riskNotYet
	case save.Digest != digest(snap):
		part.Note = "being saved"
	case p.Saves.Pruned.Err != "":
		part.Note = "old backups cannot be deleted: " + p.Saves.Pruned.Err
	}
	return part
}

func describeVolume(snap *store.Snapshot, v *cluster.Volume, now time.Time) shoalapi.BackupPart {
	state := v.BackupState()
	part := shoalapi.BackupPart{
		Kind:     partVolume,
		Name:     homes.Ref(snap, v),
		Place:    state.Place,
		SavedAt:  state.Saved.At,
		TestedAt: state.Tested.At,
	}

	for _, p := range homes.Problems(snap, v, now) {
		if p.Kind == cluster.VolumeUnsaved || p.Kind == cluster.VolumeLost {
			part.Risk = strings.TrimPrefix(p.Text, "volume "+v.Name+" ")
		}
	}

	switch {
	case homes.IsLeftOut(v):
		part.Risk, part.Note = "", noteLeftOut
	case cluster.IsAnchor(v.Name):
		part.Risk = riskAnchor
	case part.Risk != "":
	case state.Place == "":
		part.Risk = riskNoBackup
	case state.Saved.At.IsZero(), awaitsFirstBackup(snap, v):
		part.Risk = riskNotYet
	case v.OutdatedBackup.Is(state.ID) && !snap.Swarm().IsDrill():
		part.Risk = describeOutdatedBackup(v, part.Name)
	case state.Paused && homes.FindSleepingDumper(snap, v) != nil:
		part.Note = "unchanged while its stack sleeps"
	case state.Paused:
		part.Note = "paused while no service uses it"
	case state.Needs > 0:
		part.Note = "read, not restored: the test needs " + text.Size(state.Needs)
	}

	if part.Risk == "" {
		part.Warning = homes.WarnOfGrowth(snap, v)
	}
	if part.Risk == "" && state.Place != "" {
		notes := []string{homes.DescribeSplitBackup(snap, v), part.Note}
		part.Note = strings.Join(slices.DeleteFunc(notes, func(note string) bool { return note == "" }), "; ")
	}
	return part
}

// listUntracked returns the volumes of services that do not follow their data. They have no records, and no backups.
func listUntracked(snap *store.Snapshot) (parts []shoalapi.BackupPart) {
	for svc := range store.List[*cluster.Service](snap) {
		if svc.FollowsData(snap.Swarm()) {
			continue
		}

		for _, name := range homes.Names(homes.NextTask(svc, 1)) {
			part := shoalapi.BackupPart{Kind: partVolume, Name: name}
			switch {
			case svc.DataPolicy(snap.Swarm()) == cluster.DataAny:
				part.Note = "no backup, since " + svc.Spec.Name + " may start empty"
			case svc.Spec.Mode.Global != nil || svc.Spec.Mode.GlobalJob != nil:
				part.Risk = "no backup, since " + svc.Spec.Name + " is a global service"
			default:
				part.Risk = "no backup without shoal service update --data follow " + svc.Spec.Name
			}
			parts = append(parts, part)
		}
	}

	slices.SortStableFunc(parts, func(a, b shoalapi.BackupPart) int { return cmp.Compare(a.Name, b.Name) })
	return parts
}

func summarize(atRisk []shoalapi.BackupPart) string {
	counts := map[string]int{}
	for _, p := range atRisk {
		counts[p.Kind]++
	}

	var names []string
	if counts[partRecords] > 0 {
		names = append(names, "the cluster state")
	}
	if counts[partImages] > 0 {
		names = append(names, "the built images")
	}
	if counts[partVolume] > 0 {
		names = append(names, text.Count(counts[partVolume], "volume"))
	}
	return text.List(names) + " would be lost with the machines"
}

func advise(snap *store.Snapshot, atRisk []shoalapi.BackupPart, ownDisks map[string]bool) (advice []string) {
	if snap.Swarm().IsDrill() {
		return []string{"This swarm is a drill, and makes no backups."}
	}

	for p := range store.List[*cluster.BackupPlace](snap) {
		if p.CreationError != "" {
			advice = append(advice, "To create the repository that the key rotation could not: "+
				"shoal backup update "+p.Spec.Name)
		}
	}

	has := func(risk string) bool {
		return slices.ContainsFunc(atRisk, func(p shoalapi.BackupPart) bool { return p.Risk == risk })
	}

	place := ""
	for p := range store.List[*cluster.BackupPlace](snap) {
		if wantsAnother := place == "" || ownDisks[place]; wantsAnother && !p.Spec.Retired {
			place = p.Spec.Name
		}
	}

	switch {
	case place == "":
		advice = append(advice, "To back up everything: shoal backup create --all PLACE ADDRESS")
	case has(riskNoBackup) && homes.PlaceForAll(snap) == nil:
		advice = append(advice, "To back up everything: shoal backup update --all "+place)
	case has(riskByHand):
		advice = append(advice, "To back up the cluster state and images: shoal backup update --records "+place)
	}

	if i := slices.IndexFunc(atRisk, func(p shoalapi.BackupPart) bool { return p.Risk == riskOwnDisk }); i >= 0 {
		advice = append(advice, fmt.Sprintf("Copy the folder of %s to other machines, then: "+
			"shoal backup update --address ADDRESS %[1]s", atRisk[i].Place))
	}
	return append(advice, adviseOnUnsaved(atRisk)...)
}
