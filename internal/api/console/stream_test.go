package console

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"runtime"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/control/roles"
)

// applyPatch applies a merge patch, as the page does.
func applyPatch(target, patch any) any {
	members, ok := patch.(map[string]any)
	if !ok {
		return patch
	}

	object, ok := target.(map[string]any)
	if !ok {
		object = map[string]any{}
	}
	for name, value := range members {
		object[name] = applyPatch(object[name], value)
		if value == nil {
			delete(object, name)
		}
	}
	return object
}

func parse(text []byte) (v any) {
	_ = json.Unmarshal(text, &v)
	return v
}

func FuzzMergePatch(f *testing.F) {
	f.Add([]byte(`{"a":{"b":1,"c":2},"d":[1],"e":3}`), []byte(`{"a":{"b":1},"d":{"x":1},"f":null}`))
	f.Add([]byte(`{"a":{"b":1},"c":null}`), []byte(`{"a":null,"c":{}}`))
	f.Add([]byte(`{"\":":"},\\","":[{}]}`), []byte(`{"\":":"{","":[{},"]"]}`))
	f.Fuzz(func(t *testing.T, from, to []byte) {
		from, to = must(json.Marshal(parse(from))), must(json.Marshal(parse(to)))
		got := applyPatch(applyPatch(nil, parse(from)), parse(mergePatch(from, to)))
		if !reflect.DeepEqual(got, applyPatch(nil, parse(to))) {
			t.Errorf("patching %s to %s gives %v", from, to, got)
		}
	})
}

// page reads a stream as a browser does.
type page struct {
	body     io.Reader
	received int // compressed bytes
	frames   *json.Decoder
	views    map[string]any
}

func (f *fixture) openPage(ctx context.Context, query string) *page {
	header := http.Header{"Accept-Encoding": {"gzip"}}
	body := must(engineClient{f.server}.open(ctx, http.MethodGet, "/api/stream?"+query, nil, header))
	f.t.Cleanup(func() { body.Close() })

	p := &page{body: body, views: map[string]any{}}
	p.frames = json.NewDecoder(must(gzip.NewReader(p)))
	return p
}

func (p *page) Read(b []byte) (int, error) {
	n, err := p.body.Read(b)
	p.received += n
	return n, err
}

func (p *page) next() (frame wire.Frame) {
	must(0, p.frames.Decode(&frame))
	for name, patch := range frame.Views {
		p.views[name] = applyPatch(p.views[name], parse(patch))
	}
	return frame
}

func TestStreamsFollowTheRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		pages := map[*page]string{}
		for i, grants := range []string{"admin", "viewer:shop", "admin", "viewer:bank"} {
			late := f.openPage(f.as(grants), "view=overview")
			late.next()
			pages[late] = grants
			f.addService(fmt.Sprint("shop_", i), 1)
			f.addService(fmt.Sprint("bank_", i), 1)

			for p, grants := range pages {
				p.next()
				want := applyPatch(nil, parse(f.get(grants, "views/overview").Body.Bytes()))
				wantText(t, p.views["overview"], fmt.Sprint(want))
			}

			// The next page starts between two frames, so the others skip an edition.
			f.failTask(fmt.Sprint("shop_", i, "-1"))
		}
	})
}

func TestStreamReportsFailuresAndCleansUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		ctx, signOut := context.WithCancel(f.as("admin"))
		p := f.openPage(ctx, "view=status&view=service/shop_web")
		wantText(t, p.next().Errors["service/shop_web"].Status, "404")

		f.addService("shop_web", 1)
		wantText(t, p.next().Errors, "map[]")

		start := time.Now()
		wantText(t, p.next().Views, "map[]")
		wantText(t, time.Since(start), heartbeatInterval.String())

		f.noLeader.Store(true)
		patch := string(p.next().Views["status"])
		wantText(t, patch, `{"NoLeaderSince":"1970-01-01T00:00:00Z"}`)
		wantText(t, p.next().Views, "map[]")

		f.noSwarm.Store(true)
		wantText(t, p.next().Errors["service/shop_web"].Message, "no swarm")

		signOut()
		synctest.Wait()
		if feed := &f.server.feed; feed.latest != nil || len(feed.topics) > 0 {
			t.Error("the server holds data although no page is open")
		}
	})
}

func TestStreamSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		for i := range 100 {
			f.addService(fmt.Sprint("shop_", i), 10)
		}

		p := f.openPage(f.as("admin"), "view=status&view=overview")
		p.next()
		first := p.received
		f.failTask("shop_7-1")
		p.next()
		if change := p.received - first; first > 40<<10 || change > 2<<10 {
			t.Errorf("the first frame has %d bytes and a change %d, want at most 40 and 2 KiB", first, change)
		}
	})
}

// BenchmarkTenConsoles measures the overviews of ten people with different roles, on 100 services and 1,000 tasks. An
// iteration is one change and the second until all have seen it. The figures include the change and the readers.
func BenchmarkTenConsoles(b *testing.B) {
	f := newFixture(b)
	for i := range 100 {
		f.addService(fmt.Sprint("shop_", i), 10)
	}

	memory := memoryInUse()
	var pages []*page
	for i := range 10 {
		pages = append(pages, f.openPage(f.as(fmt.Sprint("viewer,operator:s", i)), "view=status&view=overview"))
		pages[i].next()
	}

	first, cpu := pages[0].received, cpuTime()
	for i := 0; b.Loop(); i++ {
		f.failTask(fmt.Sprint("shop_", i%100, "-", 1+i/100%10))
		for _, p := range pages {
			p.next()
		}
	}

	b.ReportMetric(100*(cpuTime()-cpu).Seconds()/b.Elapsed().Seconds(), "%core")
	b.ReportMetric((memoryInUse()-memory)/1e6, "MB")
	b.ReportMetric(float64(first), "B-first")
	b.ReportMetric(float64(pages[0].received-first)/b.Elapsed().Seconds(), "B/s")
}

func cpuTime() time.Duration {
	var u syscall.Rusage
	must(0, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func memoryInUse() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc + m.StackInuse)
}

func TestOnePersonCannotTakeAllStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		anna, closePages := context.WithCancel(f.as("viewer:shop"))
		var err error
		for i := 0; i <= maxStreams && err == nil; i++ {
			_, err = engineClient{f.server}.open(anna, http.MethodGet, "/api/stream?view=status", nil, http.Header{})
		}

		wantText(t, err, "anna has 64 pages open on this manager, which is the limit: close one")
		f.openPage(roles.WithPerson(t.Context(), roles.Admin("root", "socket")), "view=status").next()

		closePages()
		synctest.Wait()
		f.openPage(f.as("viewer:shop"), "view=status").next()
	})
}
