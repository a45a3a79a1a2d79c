package restic

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// PrunePlan says which backups a [Pruner] deletes.
type PrunePlan struct {
	Series []PruneSeries
	// Future counts the backups with a date that has not come yet. They are forged, or a clock is wrong.
	Future int

	// The snapshots to forget in each of the two repositories, in order.
	volumeIDs, swarmIDs []string
}

// PruneSeries holds the backups of one volume, or of a swarm's records or images, the oldest first.
type PruneSeries struct {
	Name string
	// Retention is that of the newest backup. It is empty for images, which last as long as their records.
	Retention     string
	Kept, Deleted []cluster.Backup
}

// prunePlanner builds a plan. Any snapshot may be forged, so each rule by which one snapshot bears on another can only
// keep more than [Lifetime.covers] does.
type prunePlanner struct {
	now time.Time
	// keep, if set, replaces the retention that each backup was made with.
	keep *cluster.Retention

	plan    PrunePlan
	deleted map[string]bool
	// inLastSet is the result of [findLastSets].
	inLastSet map[string]bool
}

// planPrune plans for the snapshots of both repositories, which are sorted with the oldest first.
func planPrune(volumes, swarm []snapshot, keep *cluster.Retention, now time.Time) PrunePlan {
	p := prunePlanner{now: now, keep: keep, deleted: map[string]bool{}}
	p.planSwarm(swarm)
	p.planVolumes(volumes)
	return p.plan
}

func (p *prunePlanner) planVolumes(all []snapshot) {
	receipts := map[string][]string{} // by the short ID of the backup
	for _, s := range all {
		if slices.Contains(s.Tags, tagReceipt) {
			receipts[s.tag("of")] = append(receipts[s.tag("of")], s.ID)
		}
	}

	// As in the nodes' own pruning, incomplete backups stay, and do not count as a volume's newest.
	isWholeBackup := func(s snapshot) bool {
		return slices.Contains(s.Tags, tagBackup) && !s.asBackup(receipts[shortID(s.ID)] != nil).Incomplete
	}

	var whole []cluster.Backup
	for _, s := range all {
		if isWholeBackup(s) {
			whole = append(whole, s.asBackup(true))
		}
	}
	p.inLastSet = findLastSets(whole)

	var backups []string
	for _, series := range groupSeries(all, isWholeBackup) {
		name := fmt.Sprintf("volume %s (%.8s)", series[0].tag("volume"), series[0].Hostname)
		backups = append(backups, p.planSeries(name, series)...)
	}

	// A forged backup can share its short ID with a real one, and must not take that one's receipt along.
	for _, s := range all {
		if !p.deleted[s.ID] {
			delete(receipts, shortID(s.ID))
		}
	}

	p.plan.volumeIDs = backups
	for _, id := range backups {
		p.plan.volumeIDs = append(p.plan.volumeIDs, receipts[shortID(id)]...)
	}
}

func (p *prunePlanner) planSwarm(all []snapshot) {
	isAutomatic := func(name string) func(snapshot) bool {
		return func(s snapshot) bool { return s.asSwarmFile().Automatic && s.asSwarmFile().Name == name }
	}

	for _, series := range groupSeries(all, isAutomatic(RecordsFile)) {
		name := fmt.Sprintf("cluster state (%.8s)", series[0].Hostname)
		p.plan.swarmIDs = append(p.plan.swarmIDs, p.planSeries(name, series)...)
	}

	var keptRecords []SwarmFile
	for _, s := range all {
		if f := s.asSwarmFile(); f.Name == RecordsFile && !p.deleted[s.ID] {
			keptRecords = append(keptRecords, f)
		}
	}

	for _, series := range groupSeries(all, isAutomatic(ImagesFile)) {
		for _, images := range series {
			isRecent := p.now.Sub(images.Time) < keepAllWithin // its records may be yet to come
			p.deleted[images.ID] = !isRecent && !slices.ContainsFunc(keptRecords, images.mayHoldImagesOf)
		}

		entry := PruneSeries{Name: fmt.Sprintf("images (%.8s)", series[0].Hostname)}
		p.plan.swarmIDs = append(p.plan.swarmIDs, p.addSeries(entry, series)...)
	}
}

// mayHoldImagesOf reports whether a restore of the records may need this archive. Records that were saved by hand name
// none, and go with one of the nightly archives before them.
func (s snapshot) mayHoldImagesOf(records SwarmFile) bool {
	if !records.Automatic {
		return !s.Time.After(records.At) && records.At.Sub(s.Time) < keepAllWithin
	}

	isThis := func(id string) bool { return id != "" && strings.HasPrefix(s.ID, id) }
	return slices.ContainsFunc(strings.Split(records.Images, IDSeparator), isThis)
}

// groupSeries returns the matching snapshots, grouped by their volume or swarm.
func groupSeries(all []snapshot, matches func(snapshot) bool) (series [][]snapshot) {
	groups := map[string][]snapshot{}
	for _, s := range all {
		if matches(s) {
			key := s.tag("volume") + " " + s.Hostname
			groups[key] = append(groups[key], s)
		}
	}

	for _, key := range slices.Sorted(maps.Keys(groups)) {
		series = append(series, groups[key])
	}
	return series
}

// planSeries applies the retention to a series, and returns the IDs of the expired backups.
func (p *prunePlanner) planSeries(name string, series []snapshot) []string {
	// Backups stop aging when no new ones follow, which also guards against a clock that is ahead.
	var end time.Time
	for _, s := range series {
		if !s.Time.After(p.now) {
			end = s.Time
		} else if s.Time.Sub(p.now) > clockSlack {
			p.plan.Future++
		}
	}

	entry := PruneSeries{Name: name}
	var previous time.Time
	for _, s := range series {
		own := s.lifetime()
		if p.keep != nil {
			own.Keep = *p.keep
		}

		// The backup that this one names as its predecessor may be missing, as in a new repository.
		listed := Lifetime{Keep: own.Keep, Previous: previous}
		p.deleted[s.ID] = !own.covers(s.Time, end) && !listed.covers(s.Time, end) && !p.inLastSet[s.ID]
		entry.Retention, previous = formatRetention(own.Keep), s.Time
	}

	return p.addSeries(entry, series)
}

// addSeries adds a series to the plan, and returns the IDs of its deleted backups.
func (p *prunePlanner) addSeries(entry PruneSeries, series []snapshot) (ids []string) {
	for _, s := range series {
		b := cluster.Backup{ID: s.ID, At: s.Time}
		if p.deleted[s.ID] {
			entry.Deleted = append(entry.Deleted, b)
			ids = append(ids, s.ID)
		} else {
			entry.Kept = append(entry.Kept, b)
		}
	}

	p.plan.Series = append(p.plan.Series, entry)
	return ids
}
