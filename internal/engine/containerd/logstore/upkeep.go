package logstore

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// The pause between rounds of upkeep is idleInterval, or busyInterval while work is left.
	idleInterval = 5 * time.Second
	busyInterval = time.Second
	// workTime is how long a round starts to index or pack further pieces, which bounds what a flood costs.
	workTime = 100 * time.Millisecond
	// sweepInterval is how often the kept files are checked when little arrives.
	sweepInterval = 10 * time.Minute
)

// Run collects, indexes, packs and deletes files until ctx is done.
func (s *Store) Run(ctx context.Context) {
	var share sync.WaitGroup
	defer share.Wait()
	share.Go(func() { s.runShare(ctx) })

	u := s.newUpkeep()
	var warned time.Time
	for pause := idleInterval; ; {
		if wait.Sleep(ctx, pause) != nil {
			return
		}

		busy, err := u.round()
		if err != nil && time.Since(warned) > sweepInterval {
			warned = time.Now()
			s.log.Warn("cannot index, compress or delete logs of tasks", "error", err)
		}

		pause = idleInterval
		if busy && err == nil {
			pause = busyInterval
		}
	}
}

// upkeep holds what the background work remembers to avoid reading files again.
type upkeep struct {
	*Store
	live    map[string]*liveStatus // by the log's path
	indexes map[string]indexEnd    // the indexes that have been checked, by name
	// finished has the paths of the logs that need no more work, by the record of their container, which does not run.
	finished map[*ledger.Container]string

	sweptAt       time.Time
	sweptArrivals int64
}

// liveStatus describes a live log as of its last check.
type liveStatus struct {
	indexed logState // zero while work is left
	indexes []string
}

func (s *liveStatus) setFiles(files []*logFile) {
	*s = liveStatus{}
	for _, f := range files {
		s.indexes = append(s.indexes, f.indexName())
	}
}

// job does one piece of work, and reports whether there may be more.
type job func() (more bool, err error)

func (s *Store) newUpkeep() *upkeep { return &upkeep{Store: s, indexes: map[string]indexEnd{}} }

// round enforces the limits, and then works for about workTime. It reports whether work is left.
func (u *upkeep) round() (busy bool, err error) {
	u.upkeepMu.Lock()
	defer u.upkeepMu.Unlock()

	err = u.keepAccessIf((*accessLog).isOld)
	jobs, liveErr := u.checkLive()
	err = cmp.Or(err, liveErr)

	// A sweep visits every file, which is too much for each short log of a task that keeps failing.
	arrivals := u.arrivals.Load()
	if arrivals-u.sweptArrivals >= u.pieceSize/64 || time.Since(u.sweptAt) >= sweepInterval {
		keptJobs, sweepErr := u.sweep()
		jobs = append(jobs, keptJobs...)
		err = cmp.Or(err, sweepErr)

		u.sweptArrivals = arrivals
		u.sweptAt = time.Now()
		if len(keptJobs) > 0 {
			u.sweptAt = time.Time{} // the work changes the sizes
			busy = true
		}
	}

	// Each live log and each service has one job. A random choice lets none starve the others.
	for start := time.Now(); len(jobs) > 0; {
		i := rand.IntN(len(jobs))
		more, jobErr := jobs[i]()
		err = cmp.Or(err, jobErr)
		if !more || jobErr != nil {
			jobs = slices.Delete(jobs, i, i+1)
		}

		if time.Since(start) >= workTime {
			break
		}
	}

	return busy || len(jobs) > 0, err
}

// checkLive empties the spools of the logs that have changed, and returns the jobs that index these logs.
func (u *upkeep) checkLive() (jobs []job, err error) {
	live := make(map[string]*liveStatus, len(u.live))
	for _, l := range u.listUnfinished(live) {
		status := cmp.Or(u.live[l.path], &liveStatus{})
		live[l.path] = status

		state := l.state()
		if state.isNear(status.indexed) {
			continue
		}

		err = cmp.Or(err, u.collectSpool(l))
		files, openErr := l.openAll()
		err = cmp.Or(err, openErr)
		status.setFiles(files)
		closeFiles(files)

		if slices.ContainsFunc(files, (*logFile).mayBePackedSoon) {
			continue
		}
		if slices.ContainsFunc(files, u.needsIndexing) {
			jobs = append(jobs, func() (bool, error) { return u.indexLive(l) })
		} else if err == nil {
			status.indexed = state
		}
	}

	u.live = live
	return jobs, err
}

// listUnfinished returns the live logs that may need work, and copies the status of the others into live. A node may
// have hundreds of stopped containers, whose logs would otherwise all be looked at every few seconds.
func (u *upkeep) listUnfinished(live map[string]*liveStatus) (unfinished []liveLog) {
	finished := make(map[*ledger.Container]string, len(u.finished))
	for _, c := range u.containers() {
		if path, ok := u.finished[c]; ok {
			finished[c], live[path] = path, u.live[path]
			continue
		}

		l, ok := u.logOf(c)
		if !ok {
			continue
		}
		if status := u.live[l.path]; status != nil && !c.Active() && l.state().isNear(status.indexed) {
			finished[c] = l.path
		}
		unfinished = append(unfinished, l)
	}

	u.finished = finished
	for _, l := range u.access.list() {
		unfinished = append(unfinished, l.liveLog)
	}
	return unfinished
}

// isNear reports whether a log has not been rotated since an earlier state, and has grown by little.
func (s logState) isNear(earlier logState) bool {
	return s.dirModified == earlier.dirModified && earlier.size <= s.size && s.size < earlier.size+4*smallFile
}

func (s *Store) collectSpool(l liveLog) error {
	handles, err := l.openSpool()
	return cmp.Or(err, s.keepFiles(l.identifyAll(handles)))
}

// indexLive extends one index of a live log.
func (u *upkeep) indexLive(l liveLog) (more bool, err error) {
	files, err := l.openAll()
	defer closeFiles(files)
	if err != nil {
		return false, err
	}

	if i := slices.IndexFunc(files, u.needsIndexing); i >= 0 {
		err := u.index(files[i])
		if errors.Is(err, io.EOF) { // it was truncated meanwhile
			return false, nil
		}
		return true, err
	}

	return false, nil
}

// checkedIndex returns how far the index of f is known to be valid.
func (u *upkeep) checkedIndex(f *logFile) indexEnd {
	end, ok := u.indexes[f.indexName()]
	if !ok || end.index != fileSize(u.indexPath(f)) {
		return indexEnd{}
	}

	return end
}

func (u *upkeep) needsIndexing(f *logFile) bool { return !f.isIndexed(u.checkedIndex(f)) }

// index checks the index of f and extends it by one piece. It closes f.
func (u *upkeep) index(f *logFile) error {
	if err := f.open(); err != nil {
		return err
	}
	defer f.close()

	end := u.checkedIndex(f)
	if end.index == 0 {
		end = u.readIndex(f, newIndexBuffer(), func(block, wordFilter) {})
	}

	end, err := u.extendIndex(f, end)
	u.indexes[f.indexName()] = end
	return err
}

// sweep enforces the limits, and returns a job for each service with files to pack or index.
func (u *upkeep) sweep() ([]job, error) {
	files, err := u.trim(u.limits.Bytes)
	if err != nil {
		return nil, err
	}

	pending := map[string][]*logFile{} // by service; newest first, since the oldest may be deleted soon
	for _, f := range slices.Backward(files) {
		if f.needsPacking() || u.needsIndexing(f) {
			pending[f.account()] = append(pending[f.account()], f)
		}
	}

	var jobs []job
	for _, queue := range pending {
		jobs = append(jobs, func() (bool, error) {
			f := queue[0]
			queue = queue[1:]
			if f.compressed {
				return len(queue) > 0, u.index(f)
			}

			return len(queue) > 0, u.packTail(f)
		})
	}

	return jobs, u.removeStaleIndexes(files)
}

// removeStaleIndexes deletes the indexes that belong neither to a kept file nor to a live one.
func (u *upkeep) removeStaleIndexes(kept []*logFile) error {
	used := map[string]bool{}
	for _, f := range kept {
		used[f.indexName()] = true
	}

	for _, status := range u.live {
		for _, name := range status.indexes {
			used[name] = true
		}
	}

	maps.DeleteFunc(u.indexes, func(name string, _ indexEnd) bool { return !used[name] })

	entries, err := os.ReadDir(u.indexDir)
	for _, e := range entries {
		if !used[e.Name()] {
			err = cmp.Or(err, os.Remove(filepath.Join(u.indexDir, e.Name())))
		}
	}

	return ignoreMissing(err)
}
