// Command shoal-edge is the swarm's HTTP proxy. shoald starts it on the nodes that serve the edge and sends it routes
// and certificates. It outlives the daemon, and hands its sockets to its next version.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"syscall"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"shoal.dev/shoal/internal/edge/process"
	"shoal.dev/shoal/internal/edge/proxy"
	"shoal.dev/shoal/internal/lib/heap"
)

// heapFloorBytes is the size of an allocation that is never touched, and so takes no memory. It keeps a small heap from
// being collected every few hundred requests. Unlike a higher GOGC, it does not let a large heap grow further.
const heapFloorBytes = 4 << 20

// minMemoryBytes keeps a tiny limit from making the edge shed every connection.
const minMemoryBytes = 48 << 20

func main() {
	defer runtime.KeepAlive(make([]byte, heapFloorBytes))

	var o process.Options
	flag.StringVar(&o.Control, "control", "", "`path` of the control socket")
	flag.StringVar(&o.HTTPAddr, "http", ":80", "`address` for HTTP")
	flag.StringVar(&o.HTTPSAddr, "https", ":443", "`address` for HTTPS and HTTP/3")
	flag.Parse()

	if o.Control == "" {
		fmt.Fprintln(os.Stderr, "shoald starts this program: see 'shoal edge enable --help'")
		os.Exit(2)
	}

	signal.Ignore(syscall.SIGPIPE, syscall.SIGHUP) // stdout and stderr may end with the daemon
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))

	p := proxy.New(log)
	limit := max(memoryLimit(), minMemoryBytes)
	debug.SetMemoryLimit(int64(limit))
	go p.GuardMemory(ctx, limit)
	go heap.ReleaseAtRest(ctx)

	err := process.Run(ctx, p, o)
	stop()
	if err == nil {
		return
	}

	if !errors.Is(err, process.ErrStart) {
		log.Error("the edge failed", "error", err)
	}
	os.Exit(1)
}

// memoryLimit returns GOMEMLIMIT or, without it, a quarter of the machine's memory and at most 60% of the cgroup's.
// The rest is for tasks, the daemon and the kernel's socket buffers.
func memoryLimit() uint64 {
	limit := uint64(debug.SetMemoryLimit(-1))
	if limit != math.MaxInt64 {
		return limit
	}

	if machine, err := memlimit.FromSystem(); err == nil {
		limit = machine / 4
	}
	if cgroup, err := memlimit.FromCgroup(); err == nil {
		limit = min(limit, cgroup/100*60)
	}

	return limit
}
