package proxy

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/lib/usage"
)

const (
	// tallyBytes is the distance between tallies in their file, and maxTallies their largest number.
	tallyBytes = 512
	maxTallies = usage.MaxTallies
	// tallyRetention is how long a tally that no route uses is still reported, so that managers get its last counts.
	tallyRetention = 10 * time.Minute
)

// tally holds the counts of one version of a service. It lies in a file that is mapped into memory, so it outlives a
// crash, and an edge that drains its requests counts in the same place as its successor. A change of its layout needs
// another name for the file, unless it only adds counts at the end.
type tally struct {
	id     atomic.Uint64 // 0 if the place is free
	born   int64         // Unix nanoseconds
	key    [96]byte      // see tallyKey; padded with zeros
	counts usage.Requests
}

var _ [tallyBytes - unsafe.Sizeof(tally{})]byte // a tally must fit

func tallyKey(serviceID, version string) string { return serviceID + " " + version }

func (t *tally) readKey() string { return string(bytes.TrimRight(t.key[:], "\x00")) }

// tallies holds an edge's counts. The zero value keeps them in the process's own memory.
type tallies struct {
	mu     sync.Mutex
	file   *os.File
	mapped []byte // never unmapped, and longer than the file
	places int    // how many tallies the file has room for
	free   []*tally
	byKey  map[string]*tally
	// unusedSince has the tallies that no route used when they were last read.
	unusedSince map[*tally]time.Time
}

// KeepCountsIn makes the proxy count in a file, and go on from the counts in it. It must be called before
// [Proxy.Configure]. After an error, the counts are lost with the process.
func (p *Proxy) KeepCountsIn(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}

	info, err := f.Stat()
	if err != nil {
		return errors.Join(err, f.Close())
	}

	mapped, err := unix.Mmap(int(f.Fd()), 0, maxTallies*tallyBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return errors.Join(fmt.Errorf("mapping %s: %w", path, err), f.Close())
	}

	ts := &p.tallies
	ts.file, ts.mapped = f, mapped
	ts.places = int(min(info.Size()/tallyBytes, maxTallies))
	ts.byKey = map[string]*tally{}
	for i := range ts.places {
		t := ts.at(i)
		if t.id.Load() == 0 || ts.byKey[t.readKey()] != nil { // an edge that failed to start may leave a duplicate
			t.id.Store(0)
			ts.free = append(ts.free, t)
			continue
		}

		ts.byKey[t.readKey()] = t
	}

	return nil
}

func (ts *tallies) at(i int) *tally { return (*tally)(unsafe.Pointer(&ts.mapped[i*tallyBytes])) }

// get returns the tally of a version of a service, or nil if the service has no ID or there is no room.
func (ts *tallies) get(serviceID, version string) *tally {
	ts.mu.Lock()
	defer ts.mu.Unlock()

	var room [len(tally{}.key)]byte // each change of a backend looks up all tallies, which must not allocate
	if t := ts.byKey[string(append(append(append(room[:0], serviceID...), ' '), version...))]; t != nil {
		delete(ts.unusedSince, t)
		return t
	}

	key := tallyKey(serviceID, version)
	if serviceID == "" || len(key) > len(tally{}.key) || len(ts.byKey) >= maxTallies {
		return nil
	}

	t := ts.allocate()
	t.born = time.Now().UnixNano()
	clear(t.key[:])
	copy(t.key[:], key)
	for _, n := range t.counts.Counts() {
		atomic.StoreUint64(n, 0)
	}
	t.id.Store(rand.Uint64() | 1)

	if ts.byKey == nil {
		ts.byKey = map[string]*tally{}
	}
	ts.byKey[key] = t
	return t
}

// allocate returns a free place in the file, or else one in the process's own memory.
func (ts *tallies) allocate() *tally {
	if len(ts.free) > 0 {
		t := ts.free[0]
		ts.free = ts.free[1:]
		return t
	}
	if ts.file == nil || ts.places == maxTallies {
		return new(tally)
	}

	// A write reports a full disk as an error, where the first access through the mapping would be a signal.
	if _, err := ts.file.WriteAt(make([]byte, tallyBytes), int64(ts.places)*tallyBytes); err != nil {
		return new(tally)
	}

	ts.places++
	return ts.at(ts.places - 1)
}

// assignTallies gives the routes and backends of t the tallies in which they count.
func (ts *tallies) assignTallies(t *table) {
	for _, r := range t.routes {
		if services := r.spec.Upstream.Services; len(services) > 0 {
			r.tally.Store(ts.get(t.config.Services[services[0]].ID, ""))
		}
	}

	for key, b := range t.backends {
		b.tally.Store(ts.get(t.config.Services[key.service].ID, t.config.Tasks[key.addr.Addr()].Version))
	}
}

// Counts returns all that the proxy has counted.
func (p *Proxy) Counts() *usage.EdgeCounts {
	p.configureMu.Lock()
	defer p.configureMu.Unlock()

	t := p.table.Load()
	now := time.Now()
	p.tallies.retire(t.usedTallies(), now)
	return &usage.EdgeCounts{Tallies: p.tallies.read(t.config.Services, now)}
}

func (t *table) usedTallies() map[*tally]bool {
	used := map[*tally]bool{}
	for _, r := range t.routes {
		used[r.tally.Load()] = true
	}
	for _, b := range t.backends {
		used[b.tally.Load()] = true
	}
	return used
}

// retire frees the tallies that have not been used for tallyRetention.
func (ts *tallies) retire(used map[*tally]bool, now time.Time) {
	ts.mu.Lock()
	defer ts.mu.Unlock()

	unusedSince := map[*tally]time.Time{}
	for key, t := range ts.byKey {
		since, wasUnused := ts.unusedSince[t]
		switch {
		case used[t]:
		case !wasUnused:
			unusedSince[t] = now
		case now.Sub(since) < tallyRetention:
			unusedSince[t] = since
		default:
			t.id.Store(0)
			delete(ts.byKey, key)
			ts.free = append(ts.free, t)
		}
	}

	ts.unusedSince = unusedSince
}

// read returns the tallies that have counted something. Those of services that are not given have no names.
func (ts *tallies) read(services map[string]httproute.Service, now time.Time) (all []usage.Tally) {
	ts.mu.Lock()
	defer ts.mu.Unlock()

	names := map[string]string{}
	for name, s := range services {
		names[s.ID] = name
	}

	for key, t := range ts.byKey {
		out := usage.Tally{ID: t.id.Load(), Age: now.Sub(time.Unix(0, t.born))}
		to := out.Counts()
		for i, n := range t.counts.Counts() {
			*to[i] = atomic.LoadUint64(n)
		}
		if out.Requests == (usage.Requests{}) {
			continue
		}

		out.ServiceID, out.Version, _ = strings.Cut(key, " ")
		out.Service = names[out.ServiceID]
		out.Stack = services[out.Service].Stack
		all = append(all, out)
	}

	slices.SortFunc(all, func(a, b usage.Tally) int {
		return strings.Compare(tallyKey(a.ServiceID, a.Version), tallyKey(b.ServiceID, b.Version))
	})
	return all
}
