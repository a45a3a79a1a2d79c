package history

import (
	"math"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
)

// serviceRequests is the kind of the files with services' requests. Queries find them as a part of [usage.Services].
const serviceRequests usage.Kind = "requests"

// MaxLateness is how long after their interval requests can still be added.
const MaxLateness = (hour - minute) * time.Second

// numCounts is the length of a [counts].
const numCounts = 2 + usage.NumBuckets

// counts holds what a row keeps of requests: the responses, the errors among them, and the buckets of their latency.
// Percentiles could not be added up.
type counts [numCounts]uint64

func newCounts(r *usage.Requests) *counts {
	c := counts{r.Total(), r.Errors()}
	copy(c[2:], r.Latency[:])
	return &c
}

func (c *counts) add(other *counts) {
	for i, n := range other {
		c[i] += n
	}
}

// fill sets the measures of requests in a row, for counts of so many intervals.
func (c *counts) fill(r *usage.Row, intervals uint32) {
	requests := usage.Requests{Latency: usage.Latency(c[2:])}
	requests.Statuses[0], requests.Statuses[len(requests.Statuses)-1] = c[0]-min(c[0], c[1]), c[1]
	requests.Fill(r, time.Duration(intervals)*usage.Interval)
}

func (c *counts) appendTo(buf []byte) []byte {
	for _, n := range c {
		buf = byteOrder.AppendUint32(buf, uint32(min(n, math.MaxUint32)))
	}
	return buf
}

func decodeCounts(data []byte) *counts {
	var c counts
	for i := range c {
		c[i] = uint64(byteOrder.Uint32(data[4*i:]))
	}
	return &c
}

// ServiceRequests holds the requests of a service in one interval.
type ServiceRequests struct {
	usage.Subject
	All usage.Requests
	// Canaries holds those of All that went to canaries. It is nil if the service has none.
	Canaries *usage.Requests
}

// AddRequests adds to the requests of the interval that begins at start, which may be up to [MaxLateness] ago. An
// interval for which it is never called is unknown.
func (st *Store) AddRequests(start time.Time, all []ServiceRequests) {
	at := roundDown(start.Unix(), interval)
	if !isStorable(at) {
		return
	}

	st.locked(func() {
		st.full[serviceRequests], st.full[usage.Canaries] = false, false
		for i := range all {
			s := &all[i]
			st.addCounts(serviceRequests, s.Subject, at, newCounts(&s.All))
			if s.Canaries != nil {
				st.addCounts(usage.Canaries, s.Subject, at, newCounts(s.Canaries))
			}
		}
	})
}

func (st *Store) addCounts(kind usage.Kind, subject usage.Subject, at int64, c *counts) {
	s := st.activate(kind, subject)
	if s == nil {
		return
	}

	r := row{at: at, counts: c}
	if !st.hasRow(s, at) {
		r.count = 1 // an interval counts once, however often it is added to
	}
	if r.count > 0 || *c != (counts{}) {
		st.addRow(s, subject, r)
	}
}

// hasRow reports whether a series has been given a row for the interval.
func (st *Store) hasRow(s *series, at int64) (found bool) {
	if n := len(s.pending); n > 0 && at <= s.pending[n-1].at {
		st.flush(s)
	}
	if at > s.newest {
		return false
	}

	err := s.open()
	if err == nil {
		err = s.readRows(s.rings[0], at, at+interval, func(*row) { found = true })
	}
	st.warn(err)

	if st.active > maxOpenFiles {
		s.close()
	}
	return found
}

// RemoveRequests removes the requests of a service, and of its canaries.
func (st *Store) RemoveRequests(serviceID string) {
	st.locked(func() {
		for _, key := range []seriesKey{{serviceRequests, serviceID}, {usage.Canaries, serviceID}} {
			s := st.series[key]
			if s == nil {
				continue
			}
			if s.active {
				st.deactivate(s)
			}
			st.remove(key)
		}
	})
}

// EdgeMark holds the counts of an edge up to which its requests are in the history.
type EdgeMark struct {
	// At is the start of the interval in which the edge reported them.
	At      time.Time
	Tallies map[uint64]usage.Requests // by ID
}

// SaveMarks keeps the marks of all edges, by node ID, while the manager does not run.
func (st *Store) SaveMarks(marks map[string]EdgeMark) {
	if len(marks) == 0 {
		return
	}

	st.locked(func() {
		st.journal.Marks = marks
		st.saveJournal()
	})
}

// TakeMarks returns the marks of [Store.SaveMarks] and forgets them. After a crash they would be behind the history,
// and requests would count twice.
func (st *Store) TakeMarks() (marks map[string]EdgeMark) {
	st.locked(func() {
		marks, st.journal.Marks = st.journal.Marks, nil
		if marks != nil {
			st.saveJournal()
		}
	})
	return marks
}
