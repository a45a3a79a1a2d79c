package scale

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
)

// BenchmarkAudit scales a service through package control and one manager's Raft log, in turn without and with an
// audit entry.
func BenchmarkAudit(b *testing.B) {
	scale := newScaler(b, true)
	contexts := []context.Context{b.Context(), roles.WithPerson(b.Context(), roles.Admin("root", "socket"))}

	var cpu, wall [2]time.Duration
	for b.Loop() {
		for i, ctx := range contexts {
			cpuBefore, began := processCPU(), time.Now()
			scale(ctx)
			cpu[i] += processCPU() - cpuBefore
			wall[i] += time.Since(began)
		}
	}

	for i, name := range []string{"plain", "audited"} {
		b.ReportMetric(float64(cpu[i].Microseconds())/float64(b.N), "CPU-µs/"+name)
		b.ReportMetric(float64(b.N)/wall[i].Seconds(), name+"/s")
	}
}

// BenchmarkAuditMemory reports the heap that an entry keeps.
func BenchmarkAuditMemory(b *testing.B) {
	scale := newScaler(b, false)
	ctx := roles.WithPerson(b.Context(), roles.Admin("root", "socket"))

	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	for b.Loop() {
		scale(ctx)
	}
	runtime.GC()
	runtime.ReadMemStats(&after)

	b.ReportMetric((float64(after.HeapAlloc)-float64(before.HeapAlloc))/float64(b.N), "B/entry")
	runtime.KeepAlive(scale)
}

func newScaler(b *testing.B, onDisk bool) func(context.Context) {
	must := func(_ any, err error) {
		if err != nil {
			b.Fatal(err)
		}
	}

	plane, done, err := newControlPlane(b.Context(), onDisk)
	must(nil, err)
	b.Cleanup(func() { must(nil, done()) })

	ctl := control.New(nil)
	ctl.Activate(&control.Manager{Store: plane.store, ReadBarrier: func(context.Context) error { return nil }})
	spec := swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "web"}}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: pinnedImage}
	must(ctl.CreateService(b.Context(), spec, control.UpdateOptions{}))

	return func(ctx context.Context) {
		s, _ := plane.store.Snapshot().ServiceByName("web")
		spec.Mode.Replicated = &swarm.ReplicatedService{Replicas: new(s.Version.Index % 9)}
		must(ctl.UpdateService(ctx, s.ID, s.Version.Index, spec, control.UpdateOptions{}))
	}
}
