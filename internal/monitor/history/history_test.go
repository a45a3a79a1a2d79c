package history

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"pgregory.net/rapid"

	"shoal.dev/shoal/internal/lib/durable/durabletest"
	"shoal.dev/shoal/internal/lib/usage"
)

// epoch is a time at which every ring wraps around.
const epoch = 700 * 30 * day

func at(seconds int64) time.Time { return time.Unix(epoch+seconds, 0).UTC() }

func open(t interface{ Cleanup(func()) }, dir string, limit int64) *Store {
	st := New(dir, limit, slog.New(slog.DiscardHandler))
	t.Cleanup(st.Close)
	return st
}

// measured returns measurements in which every value is v.
func measured(v usage.Value, ids ...string) (all []usage.Measurement) {
	for _, id := range ids {
		m := usage.Measurement{Subject: usage.Subject{ID: id, Name: id}}
		for i := range m.Row {
			m.Row[i] = v
		}
		all = append(all, m)
	}
	return all
}

func fill(st *Store, kind usage.Kind, from, to int64, all []usage.Measurement) {
	for s := from; s < to; s += interval {
		st.Add(kind, at(s), all)
	}
}

// wantMemory checks the memory of all services from the epoch until now.
func wantMemory(t *testing.T, st *Store, now int64, want string) {
	t.Helper()
	all, err := st.Query(t.Context(), usage.Query{Of: usage.Services, Since: at(0), Now: at(now)})
	var got []string
	for _, s := range all {
		got = append(got, fmt.Sprint(s.Name, s.Values["memory"]))
	}

	slices.Sort(got)
	if err != nil || strings.Join(got, " ") != want {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

func wantFiles(t *testing.T, dir, want string) {
	t.Helper()
	paths, _ := filepath.Glob(dir + "/*/*")
	if got := strings.ReplaceAll(strings.Join(paths, " "), dir+"/", ""); got != want {
		t.Errorf("files %q, want %q", got, want)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// The model keeps every measurement, and forgets those of a step when another one takes its place in the ring.
func TestRingsAgainstModel(t *testing.T) {
	type step struct {
		at     int64
		values []float64
	}

	dir := t.TempDir()
	rapid.Check(t, func(r *rapid.T) {
		must(t, os.RemoveAll(dir))
		st := open(r, dir, 1<<30)
		model := map[[2]int64]step{} // by the ring's step and the place in it
		now := int64(-90)

		add := func(r *rapid.T) {
			for _, v := range rapid.SliceOfN(rapid.IntRange(0, 1000), 1, 9).Draw(r, "values") {
				st.Add(usage.Services, at(now), measured(usage.Value(v), "a"))
				for _, ring := range managerRings {
					start := roundDown(epoch+now, ring.step)
					place := [2]int64{ring.step, start % ring.span}
					if model[place].at != start {
						delete(model, place)
					}
					model[place] = step{start, append(model[place].values, float64(v))}
				}
				now += interval
			}
		}

		query := func(r *rapid.T) {
			ring := rapid.SampledFrom(managerRings).Draw(r, "ring")
			q := usage.Query{Of: usage.Services, Since: at(now - ring.span + ring.step), Now: at(now)}
			q.Points = rapid.IntRange(1, 50).Draw(r, "points")
			res, err := st.NewResult(q)
			must(t, err)

			want := map[int64][]float64{}
			for place, s := range model {
				if place[0] == ring.step && s.at >= res.Start.Unix() && s.at < epoch+now {
					i := (s.at - res.Start.Unix()) / res.Step
					want[i] = append(want[i], s.values...)
				}
			}

			got, err := st.Query(t.Context(), q)
			if err != nil || len(got) != min(len(want), 1) {
				r.Fatalf("%d series for %d points, %v", len(got), len(want), err)
			}
			for _, s := range got {
				comparePoints(r, s, want, q.Points)
			}
		}

		jumps := rapid.SampledFrom([]int64{10, 70, -10, -130, hour - 20, -hour, 2*day - 20, 30*day - 20, -day})
		r.Repeat(map[string]func(*rapid.T){
			"add":     add,
			"query":   query,
			"jump":    func(r *rapid.T) { now += jumps.Draw(r, "by") },
			"restart": func(*rapid.T) { st.Close(); st = open(r, dir, 1<<30) },
		})
	})
}

func comparePoints(r *rapid.T, s usage.Series, want map[int64][]float64, limit int) {
	if len(s.Values["cpu"]) > limit {
		r.Fatalf("%d points, want at most %d", len(s.Values["cpu"]), limit)
	}

	for i, mean := range s.Values["cpu"] {
		values, peak := want[int64(i)], s.Values["cpu_peak"][i]
		sum := 0.0
		for _, v := range values {
			sum += v
		}

		if mean.Known() != (values != nil) ||
			values != nil &&
				(math.Abs(float64(mean)-sum/float64(len(values))) > 0.01 || float64(peak) != slices.Max(values)) {
			r.Fatalf("point %d has mean %v and peak %v, of %v", i, mean, peak, values)
		}
	}
}

func TestSpaceIsBounded(t *testing.T) {
	dir := t.TempDir()
	st := open(t, dir, 1<<30)
	fill(st, usage.Services, 0, 60, measured(1, "removed"))
	fill(st, usage.Tasks, 60, 120, measured(1, "older"))
	fill(st, usage.Tasks, 120, 180, measured(1, "newer"))
	fill(st, usage.Tasks, 180, 400, nil)

	st.limit = st.size + roundUp(layouts[usage.Tasks].fileSize, blockSize) - 1
	fill(st, usage.Tasks, 400, 480, measured(1, "a"))
	wantFiles(t, dir, "services/removed tasks/a tasks/newer")
	if st.Full() {
		t.Error("full although every task has its file")
	}

	// Nothing is given up for a series that cannot fit anyway.
	fill(st, usage.Tasks, 480, 540, measured(1, "b", "a"))
	wantFiles(t, dir, "services/removed tasks/a tasks/newer")
	if !st.Full() {
		t.Error("not full although a task has no file")
	}

	fill(st, usage.Tasks, 540, 780, measured(1, "b"))
	if st.Full() {
		t.Error("still full after a task has ended")
	}
}

func TestOldFilesExpire(t *testing.T) {
	dir := t.TempDir()
	st := open(t, dir, 1<<30)
	fill(st, usage.Tasks, 0, 60, measured(1, "task", "../outside"))
	fill(st, usage.Services, 0, 60, measured(1, "service"))

	fill(st, usage.Tasks, 999*day, 999*day+10*minute, nil) // a wrong clock, soon corrected
	fill(st, usage.Tasks, day, day+hour, nil)
	wantFiles(t, dir, "services/service tasks/task")
	fill(st, usage.Tasks, 3*day, 3*day+hour, nil)
	wantFiles(t, dir, "services/service")
	fill(st, usage.Tasks, 31*day, 31*day+hour, nil)
	wantFiles(t, dir, "")

	if _, err := os.Stat(filepath.Join(dir, "outside")); err == nil {
		t.Error("an ID was used as a path")
	}
}

func TestDamagedAndNewerFiles(t *testing.T) {
	dir := t.TempDir()
	all := measured(1, "empty", "newer", "torn")
	st := open(t, dir, 1<<30)
	fill(st, usage.Services, 0, 20, all)
	st.Close()

	increment := func(id string, offset int) []byte {
		data, err := os.ReadFile(dir + "/services/" + id)
		must(t, err)
		data[offset]++
		must(t, os.WriteFile(dir+"/services/"+id, data, 0o600))
		return data
	}
	newer := increment("newer", versionOffset)
	increment("torn", headerSize+12)
	must(t, os.Truncate(dir+"/services/empty", 0))
	must(t, os.WriteFile(filepath.Join(dir, journalFile), []byte("{"), 0o600))

	st = open(t, dir, 1<<30)
	fill(st, usage.Services, 20, 30, all)
	wantMemory(t, st, 30, "empty[NaN NaN 1] torn[NaN 1 1]")
	if now, _ := os.ReadFile(dir + "/services/newer"); !bytes.Equal(now, newer) {
		t.Error("a file of a newer format was changed")
	}
}

func TestImportFillsGaps(t *testing.T) {
	theirs, ours := open(t, t.TempDir(), 1<<30), open(t, t.TempDir(), 1<<30)
	fill(theirs, usage.Services, 10, 40, measured(2, "a", "gone"))
	theirs.AddKills([]usage.Kill{{At: at(5)}})
	fill(ours, usage.Services, 0, 20, measured(3, "a"))
	fill(ours, usage.Services, 30, 40, measured(1, "a")) // cut off from a task

	var export bytes.Buffer
	must(t, theirs.Export(&export, time.Time{}, at(40)))
	firstLine, _, _ := strings.Cut(export.String(), "\n")
	if ours.Import(strings.NewReader(firstLine)) == nil {
		t.Error("half an export counts as complete")
	}

	for range 2 {
		must(t, ours.Import(bytes.NewReader(export.Bytes())))
		wantMemory(t, ours, 40, "a[3 3 2 2] gone[NaN 2 2 2]")
		if n := len(ours.journal.Kills); n != 1 {
			t.Errorf("%d kills", n)
		}
	}
}

// A manager measures, answers queries and copies at the same time.
func TestConcurrentUse(t *testing.T) {
	st := open(t, t.TempDir(), 1<<30)
	var wg sync.WaitGroup
	wg.Go(func() { fill(st, usage.Services, 0, 600, measured(1, "a")) })
	for range 8 {
		wg.Go(func() {
			var export bytes.Buffer
			_, err := st.Query(t.Context(), usage.Query{Of: usage.Services, Now: at(600)})
			if err := errors.Join(err, st.Export(&export, at(0), at(600)), st.Import(&export)); err != nil {
				t.Error(err)
			}
		})
	}

	wg.Wait()
	wantMemory(t, st, 600, "a["+strings.Repeat("1 ", 59)+"1]")
}

func TestCrashLoopKeepsOtherKills(t *testing.T) {
	dir := t.TempDir()
	kills := []usage.Kill{{Subject: usage.Subject{ServiceID: "rare", Service: "rare"}, At: at(0)}}
	for i := range int64(maxKills) {
		kills = append(kills, usage.Kill{Subject: usage.Subject{ServiceID: "loop", Service: "loop"}, At: at(1 + i)})
	}
	open(t, dir, 1<<30).AddKills(kills)

	for name, want := range map[string]int{"rare": 1, "loop": maxKillsPerService, "other": 0} {
		res, err := open(t, dir, 1<<30).NewResult(usage.Query{Of: usage.Services, Name: name, Now: at(hour)})
		must(t, err)
		if len(res.Kills) != want {
			t.Errorf("%s has %d kills, want %d", name, len(res.Kills), want)
		}
	}
}

func TestBadQueries(t *testing.T) {
	st := open(t, t.TempDir(), 1<<30)
	for i := range 110 {
		st.Add(usage.Tasks, at(0), measured(1, fmt.Sprint(i)))
	}

	for want, q := range map[string]usage.Query{
		`no history of "pods"`: {Of: "pods"},
		`no measure "disk"`:    {Of: usage.Tasks, Measures: []string{"disk"}},
		"cannot be negative":   {Of: usage.Tasks, Points: -1},
		"cannot be after":      {Of: usage.Tasks, Since: at(2), Until: at(1)},
		"give a name":          {Of: usage.Tasks, Since: at(0)},
	} {
		q.Now = at(4 * hour)
		if _, err := st.Query(t.Context(), q); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// In the specimens, each value is the sum of the bytes of its measure's name. Those of requests have 100 of 10 ms in
// one interval, of which 25 failed.
func TestFormat1(t *testing.T) {
	dir := durabletest.Copy(t, "testdata/format-1")
	for kind := range layouts {
		packed, err := os.ReadFile(filepath.Join(dir, string(kind)+".gz"))
		must(t, err)
		r, err := gzip.NewReader(bytes.NewReader(packed))
		must(t, err)
		f, err := createFile(filepath.Join(dir, string(kind), "a"))
		must(t, err)
		_, err = io.Copy(f, r)
		must(t, err)
		must(t, f.Close())
	}

	st := open(t, dir, 1<<30)
	for kind, l := range layouts {
		for _, r := range l.rings {
			q := usage.Query{Of: kind, Since: at(0), Now: at(r.span)}
			if kind == serviceRequests {
				q.Of = usage.Services
			}

			got, err := st.Query(t.Context(), q)
			if err != nil || len(got) != 1 || got[0].Name != "a" {
				t.Fatalf("%s, step %d: %d series, %v", kind, r.step, len(got), err)
			}
			if sum := got[0].Summary; l.counted && (sum[usage.RequestRate] != 10 || sum[usage.ErrorShare] != 0.25 ||
				sum[usage.P50] != 0.012) {
				t.Errorf("%s, step %d: %v", kind, r.step, sum)
			}
			for _, m := range l.measures {
				if got[0].Summary[m] != specimenValue(m) {
					t.Errorf("%s, step %d: %s is %v", kind, r.step, m, got[0].Summary[m])
				}
			}
		}
	}

	var j struct {
		Format int
		journal
	}
	must(t, journalFormat.Read(filepath.Join(dir, journalFile), &j))
	durabletest.CheckSpecimen(t, filepath.Join(dir, journalFile), j)
}

func specimenValue(m usage.Measure) (sum usage.Value) {
	for _, c := range m.String() {
		sum += usage.Value(c)
	}
	return sum
}

func FuzzDecode(f *testing.F) {
	l := layouts[usage.Nodes]
	valid, _ := (&header{subject: usage.Subject{ID: "a"}, last: epoch}).encode()
	f.Add(valid)
	f.Add(l.appendRow(nil, &row{at: epoch, count: 1}))

	f.Fuzz(func(t *testing.T, data []byte) {
		if r, ok := l.decodeRow(data); ok && !bytes.Equal(l.appendRow(nil, &r), data) {
			t.Errorf("row %+v encodes differently", r)
		}

		h, _ := decodeHeader(data)
		if encoded, err := h.encode(); err == nil {
			if again, err := decodeHeader(encoded); err != nil || again != h {
				t.Errorf("header %+v became %+v, %v", h, again, err)
			}
		}
	})
}

// BenchmarkAdd stores one interval of 37 tasks, which is 481 values.
func BenchmarkAdd(b *testing.B) {
	st := open(b, b.TempDir(), 1<<30)
	var all []usage.Measurement
	for i := range 37 {
		all = append(all, measured(1, fmt.Sprint(i))...)
	}

	cpu := func() int64 {
		var u syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
		return u.Utime.Nano() + u.Stime.Nano()
	}

	before := cpu()
	for now := int64(0); b.Loop(); now += interval {
		st.Add(usage.Tasks, at(now), all)
	}
	b.ReportMetric(float64(cpu()-before)/float64(b.N), "cpu-ns/op")
}

func TestAFullStoreRanksItsSeriesOnceForManyNewOnes(t *testing.T) {
	size := roundUp(layouts[usage.Tasks].fileSize, blockSize)
	st := open(t, t.TempDir(), 100*size)
	st.locked(func() {
		for i := range int64(100) {
			key := seriesKey{usage.Tasks, fmt.Sprint(i)}
			st.series[key] = &series{layout: layouts[usage.Tasks], size: size, newest: i}
			st.size += size
		}
	})

	st.Add(usage.Tasks, at(0), measured(1, "a"))
	ranking := st.expendable
	st.Add(usage.Tasks, at(interval), measured(1, "a", "b", "c"))
	if len(st.expendable) != 97 || &st.expendable[0] != &ranking[2] || st.expendable[0].id != "3" {
		t.Errorf("next to go are %v, want the first ranking from series 3 on", st.expendable)
	}
}
