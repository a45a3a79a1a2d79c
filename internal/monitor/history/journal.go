package history

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/usage"
)

const (
	journalFile                  = "journal.json"
	journalFormat durable.Format = 1

	// The limit for each service keeps one in a crash loop from pushing out the others' kills.
	maxKills           = 2000
	maxKillsPerService = 100

	// maxUnsynced is the age up to which a power cut may have lost rows.
	maxUnsynced = 10 * time.Minute
)

// journal holds what a manager keeps besides its series.
type journal struct {
	Kills []usage.Kill // newest first
	// Copied holds, by node ID, the time up to which another manager has nothing that this one lacks.
	Copied map[string]time.Time
	// Marks is set only while the manager does not run; see [Store.SaveMarks].
	Marks map[string]EdgeMark `json:",omitempty"`
}

func (st *Store) loadJournal() {
	if err := journalFormat.Read(filepath.Join(st.dir, journalFile), &st.journal); err != nil {
		st.warn(err)
		st.journal = journal{} // it is copied from the other managers again
	}

	copied := map[string]time.Time{}
	for id, until := range st.journal.Copied {
		copied[id] = until.Add(-maxUnsynced)
	}
	st.journal.Copied = copied
}

func (st *Store) saveJournal() {
	st.warn(durable.MkdirAll(st.dir, 0o700))
	st.warn(journalFormat.Write(filepath.Join(st.dir, journalFile), &st.journal))
}

// expireJournal drops old entries. It also saves Copied, which changes too often to be saved each time.
func (st *Store) expireJournal(now int64) {
	j := &st.journal
	if len(j.Kills)+len(j.Copied) == 0 {
		return
	}

	oldest := now - layouts[usage.Services].retention()
	j.Kills = slices.DeleteFunc(j.Kills, func(k usage.Kill) bool { return k.At.Unix() < oldest })
	maps.DeleteFunc(j.Copied, func(_ string, t time.Time) bool { return t.Unix() < oldest })
	st.saveJournal()
}

// AddKills records the kills that are not known yet.
func (st *Store) AddKills(kills []usage.Kill) {
	if len(kills) == 0 {
		return
	}

	newestFirst := func(a, b usage.Kill) int { return cmp.Or(b.At.Compare(a.At), cmp.Compare(a.ID, b.ID)) }
	same := func(a, b usage.Kill) bool { return newestFirst(a, b) == 0 }
	st.locked(func() {
		all := slices.Concat(st.journal.Kills, kills)
		slices.SortFunc(all, newestFirst)

		var kept []usage.Kill
		perService := map[string]int{}
		for _, k := range slices.CompactFunc(all, same) {
			perService[k.ServiceID]++
			if perService[k.ServiceID] <= maxKillsPerService && len(kept) < maxKills {
				kept = append(kept, k)
			}
		}

		if !slices.EqualFunc(kept, st.journal.Kills, same) {
			st.journal.Kills = kept
			st.saveJournal()
		}
	})
}

// Copied returns the time given to [Store.SetCopied], or an earlier one after a restart.
func (st *Store) Copied(managerID string) (until time.Time) {
	st.locked(func() { until = st.journal.Copied[managerID] })
	return until
}

// SetCopied records that another manager has no rows before until that this store lacks.
func (st *Store) SetCopied(managerID string, until time.Time) {
	st.locked(func() { st.journal.Copied[managerID] = until })
}
