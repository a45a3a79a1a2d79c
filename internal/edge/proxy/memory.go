package proxy

import (
	"context"
	"runtime"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

const (
	// fullPercent is how much of the memory limit may be in use after a collection. The rest is room for garbage.
	fullPercent = 75
	// checkEveryBytes is how much is read from all clients between checks. Parsed headers take up to 20 times as much.
	checkEveryBytes = 512 << 10

	liveHeap        = "/gc/heap/live:bytes"
	heapWithGarbage = "/memory/classes/heap/objects:bytes"
)

// memoryGuard keeps a proxy within a limit. It measures rather than estimates, because what a client's bytes cost
// depends on the protocol and the route.
type memoryGuard struct {
	limit    atomic.Uint64 // 0 for none
	received atomic.Uint64

	// pause is set while memory is freed, and then closed. Readers wait for it, or they would outrun the collector.
	pause    atomic.Pointer[chan struct{}]
	warnedAt time.Time // owned by the goroutine that set pause
}

// GuardMemory sheds connections whenever the process gets close to limit bytes, until ctx is done. The caller should
// give the runtime the same limit, so that it collects in time.
func (p *Proxy) GuardMemory(ctx context.Context, limit uint64) {
	p.memory.limit.Store(limit)
	for awaitCollection(ctx) {
		if p.memory.exceeds(liveHeap, fullPercent) {
			p.makeRoom()
		}
	}
}

// admit holds back n bytes from a client while memory is short, or until the optional channel aborted is closed.
func (p *Proxy) admit(n int, aborted <-chan struct{}) {
	g := &p.memory
	if g.received.Add(uint64(n))%checkEveryBytes < uint64(n) && g.exceeds(heapWithGarbage, 100) {
		p.makeRoom()
	}

	if pause := g.pause.Load(); pause != nil {
		select {
		case <-*pause:
		case <-aborted:
		}
	}
}

// makeRoom collects garbage, and sheds connections until enough memory is free. It returns at once if another
// goroutine is doing so.
func (p *Proxy) makeRoom() {
	g, pause := &p.memory, make(chan struct{})
	if !g.pause.CompareAndSwap(nil, &pause) {
		return
	}
	defer close(pause)
	defer g.pause.Store(nil)

	closed := p.conns.shedWhile(func() bool {
		runtime.GC()
		runtime.GC() // pooled buffers survive one collection
		return g.exceeds(liveHeap, fullPercent)
	})
	if closed > 0 && time.Since(g.warnedAt) > errorLogInterval {
		g.warnedAt = time.Now()
		p.log.Warn("the edge is short of memory and closes connections", "closed", closed, "limit", g.limit.Load())
	}
}

func (g *memoryGuard) exceeds(heap string, percent uint64) bool {
	samples := []metrics.Sample{{Name: heap}, {Name: "/memory/classes/heap/stacks:bytes"}}
	metrics.Read(samples)

	limit := g.limit.Load()
	return limit > 0 && samples[0].Value.Uint64()+samples[1].Value.Uint64() > limit/100*percent
}

// awaitCollection waits for the next garbage collection. It returns false if ctx is done first.
func awaitCollection(ctx context.Context) bool {
	collected := make(chan struct{})
	runtime.AddCleanup(new(*byte), func(c chan struct{}) { close(c) }, collected)

	select {
	case <-collected:
		return true
	case <-ctx.Done():
		return false
	}
}
