// Package history keeps measurements in files of a fixed size, one for each task, service and node, and one for
// the requests of each service with a route, and of its canaries.
//
// It decides how long rows stay and what goes when space runs out. It reads no clock and opens no connection. Rows are
// written once a minute and never synced: a power cut loses the latest, and checksums keep torn ones from being read.
package history

import (
	"cmp"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
)

const (
	// maxSeries bounds the index in memory, which many short tasks would otherwise fill before the disk.
	maxSeries = 20_000
	// maxOpenFiles is the number of active series up to which their files stay open.
	maxOpenFiles = 512
	// idleTimeout is how long a series stays active without a measurement.
	idleTimeout = minute
	// expirySweeps is the number of sweeps, one a minute, between checks for old files. Counting them gives a clock
	// that is wrong at boot an hour to be corrected.
	expirySweeps = 60

	interval  = int64(usage.Interval / time.Second)
	blockSize = 4096
)

// idPattern matches the IDs that are safe as file names.
var idPattern = regexp.MustCompile(`^[\w-]{1,64}$`)

type seriesKey struct {
	kind usage.Kind
	id   string
}

// Store holds one node's history. It is safe for concurrent use. Failures to write are logged, since no caller can
// do anything about them.
type Store struct {
	dir   string
	limit int64 // bytes
	log   *slog.Logger

	mu       sync.Mutex
	series   map[seriesKey]*series // nil until the first use
	journal  journal
	size     int64 // sum of the series' sizes
	reserved int64 // the part of size that is for active series
	active   int   // number of active series
	full     map[usage.Kind]bool
	sweptAt  int64
	sweeps   int
	warned   bool // a failure was logged in this hour
	closed   bool

	// expendable is what is left of [Store.rankInactive]. It is emptied when a series becomes inactive.
	expendable []seriesKey
}

// New returns a store whose series take at most limit bytes in dir. With a limit of 0 it keeps nothing. The directory
// is read on first use, so as not to delay the daemon's start.
func New(dir string, limit int64, log *slog.Logger) *Store {
	return &Store{
		dir:   dir,
		limit: limit,
		log:   log,
		full:  map[usage.Kind]bool{},
	}
}

// Enabled reports whether the store may keep anything.
func (st *Store) Enabled() bool { return st.limit > 0 }

// locked calls fn with the lock held and the directory read, unless the store is disabled or closed.
func (st *Store) locked(fn func()) {
	st.mu.Lock()
	defer st.mu.Unlock()

	if st.closed || !st.Enabled() {
		return
	}
	if st.series == nil {
		st.load()
	}

	fn()
}

func (st *Store) load() {
	st.series = map[seriesKey]*series{}
	st.loadJournal()

	for kind, l := range layouts {
		entries, err := os.ReadDir(filepath.Join(st.dir, string(kind)))
		st.warn(err)

		for _, e := range entries {
			path := filepath.Join(st.dir, string(kind), e.Name())
			s, err := loadSeries(l, path)
			switch {
			case errors.Is(err, errDamaged):
				st.log.Warn("removing a damaged history file", "file", path)
				st.warn(os.Remove(path))
			case err != nil:
				st.warn(err)
			default:
				st.series[seriesKey{kind, e.Name()}] = s
				st.size += s.size
			}
		}
	}

	st.makeRoom(0, nil) // the limit may have been lowered
}

// warn logs at most one failure an hour. A missing file is none.
func (st *Store) warn(err error) {
	if err != nil && !st.warned && !errors.Is(err, os.ErrNotExist) {
		st.warned = true
		st.log.Warn("the metrics history will have gaps", "error", err)
	}
}

// Add records the measurements of the interval that begins at start. It must be called for every interval, even
// without measurements, since it also removes what is old.
func (st *Store) Add(kind usage.Kind, start time.Time, all []usage.Measurement) {
	at := roundDown(start.Unix(), interval)
	if !isStorable(at) {
		return
	}

	st.locked(func() {
		st.full[kind] = false

		// Subjects that have a file come first, so that a new one cannot evict them after a restart.
		var added []*usage.Measurement
		for i := range all {
			switch s := st.series[seriesKey{kind, all[i].ID}]; {
			case s == nil:
				added = append(added, &all[i])
			case s.active:
				st.addTo(s, at, &all[i])
			default:
				st.addTo(st.activate(kind, all[i].Subject), at, &all[i])
			}
		}
		for _, m := range added {
			st.addTo(st.activate(kind, m.Subject), at, m)
		}

		if distance(at, st.sweptAt) >= minute {
			st.sweep(at)
		}
	})
}

// distance returns the time between a and b, whichever is first: clocks can be set back.
func distance(a, b int64) int64 { return max(a-b, b-a) }

// addTo adds a measurement to an active series, unless s is nil.
func (st *Store) addTo(s *series, at int64, m *usage.Measurement) {
	if s != nil {
		st.addRow(s, m.Subject, row{at: at, count: 1, values: m.Row})
	}
}

// addRow adds the row of one interval to an active series.
func (st *Store) addRow(s *series, subject usage.Subject, r row) {
	at := r.at
	if at != s.addedAt+interval {
		st.flush(s)
	}

	s.subject = subject
	s.addedAt = at
	s.last = max(s.last, roundUp(at, hour))
	s.pending = append(s.pending, r)
	if (at+interval)%minute == 0 {
		st.flush(s)
	}
}

func (st *Store) flush(s *series) {
	st.warn(s.flush())
	if !s.active || st.active > maxOpenFiles {
		s.close()
	}
}

// activate returns the subject's series with its full size reserved, or nil if it cannot be written.
func (st *Store) activate(kind usage.Kind, subject usage.Subject) *series {
	key := seriesKey{kind, subject.ID}
	s := st.series[key]
	switch {
	case s != nil && s.active:
		return s
	case s != nil && s.foreign, !idPattern.MatchString(key.id):
		return nil
	case s == nil:
		s = &series{layout: layouts[kind], path: filepath.Join(st.dir, string(kind), key.id)}
		s.subject = subject
	}

	fullSize := roundUp(s.fileSize, blockSize)
	growth := fullSize - s.size
	if st.reserved+fullSize > st.limit || !st.makeRoom(growth, s) {
		st.full[kind] = true
		return nil
	}

	st.series[key] = s
	st.size += growth
	st.reserved += fullSize
	st.active++
	s.size = fullSize
	s.active = true
	return s
}

// deactivate writes and closes a series, and frees the part of its reservation that it has not used.
func (st *Store) deactivate(s *series) {
	s.active = false
	st.active--
	st.expendable = nil
	st.reserved -= s.size
	st.flush(s)
	s.pending = nil

	st.size -= s.size
	s.size = allocatedSize(s.path)
	st.size += s.size
}

// makeRoom removes inactive series other than keep, tasks first and oldest first, until another one of the given size
// fits. It reports whether it does.
func (st *Store) makeRoom(size int64, keep *series) bool {
	fits := func() bool { return st.size+size <= st.limit && len(st.series) < maxSeries }
	if fits() {
		return true
	}

	if len(st.expendable) == 0 && st.active < len(st.series) {
		st.expendable = st.rankInactive()
	}
	for ; len(st.expendable) > 0 && !fits(); st.expendable = st.expendable[1:] {
		if s := st.series[st.expendable[0]]; s != nil && !s.active && s != keep {
			st.remove(st.expendable[0])
		}
	}

	return fits()
}

// rankInactive returns the inactive series in the order in which they make room.
func (st *Store) rankInactive() (keys []seriesKey) {
	for key, s := range st.series {
		if !s.active {
			keys = append(keys, key)
		}
	}

	slices.SortFunc(keys, func(a, b seriesKey) int {
		x, y := st.series[a], st.series[b]
		return cmp.Or(cmp.Compare(x.retention(), y.retention()), cmp.Compare(x.newest, y.newest))
	})
	return keys
}

func (st *Store) remove(key seriesKey) {
	s := st.series[key]
	st.warn(os.Remove(s.path))
	st.size -= s.size
	delete(st.series, key)
}

// sweep deactivates the series that are no longer measured, and removes expired ones once an hour.
func (st *Store) sweep(now int64) {
	st.sweptAt = now
	st.sweeps++
	expire := st.sweeps%expirySweeps == 0

	for key, s := range st.series {
		if s.active && distance(now, s.addedAt) > idleTimeout {
			st.deactivate(s)
		}
		if expire && !s.active && now-s.last > s.retention() {
			st.remove(key)
		}
	}

	if expire {
		st.warned = false
		st.expireJournal(now)
	}
}

// Full reports whether the latest measurements included one for which there was no room.
func (st *Store) Full() (full bool) {
	st.locked(func() { full = slices.Contains(slices.Collect(maps.Values(st.full)), true) })
	return full
}

// Close writes what is pending and closes all files. Afterwards the store acts as if it were empty.
func (st *Store) Close() {
	st.mu.Lock()
	defer st.mu.Unlock()

	st.closed = true
	for _, s := range st.series {
		if s.active {
			st.deactivate(s)
		}
	}
}

// keys returns the readable series of a kind that match and may have rows after since.
func (st *Store) keys(kind usage.Kind, since int64, match func(usage.Subject) bool) (keys []seriesKey) {
	st.locked(func() {
		for key, s := range st.series {
			if key.kind == kind && !s.foreign && s.last >= since && match(s.subject) {
				keys = append(keys, key)
			}
		}
	})
	return keys
}

// read calls fn with a series flushed and open, if it still exists. Holding the lock for one series at a time keeps
// long queries from delaying measurements.
func (st *Store) read(key seriesKey, fn func(*series) error) (err error) {
	st.locked(func() {
		s := st.series[key]
		if s == nil {
			return
		}
		defer st.flush(s)

		st.warn(s.flush())
		err = s.open()
		if s.file != nil { // on a full disk, the header may be outdated
			err = fn(s)
		}
	})
	return err
}
