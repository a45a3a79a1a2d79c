package overlay

import (
	"fmt"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
)

// bigDesired returns a mesh with the given numbers of nodes and ports. Each port has 10 tasks of its own.
func bigDesired(h *labHost, nodes, ports int) network.Desired {
	ing := &network.Ingress{Subnet: netip.MustParsePrefix("10.96.0.0/12"), VNI: labVNI, Port: 4789}
	mesh := netip.MustParseAddr("10.96.0.0")
	for i := range nodes {
		mesh = mesh.Next()
		u := netip.AddrFrom4([4]byte{198, 18, byte(77 + i/250), byte(1 + i%250)})
		ing.Nodes = append(ing.Nodes, network.Node{
			ID:       fmt.Sprintf("n%d", i+1),
			Index:    uint16(i + 1),
			Underlay: u,
			Addr:     mesh,
		})
	}

	for p := range ports {
		q := network.Port{Protocol: "tcp", Published: uint16(10000 + p)}
		for b := range 10 {
			mesh = mesh.Next()
			ing.Endpoints = append(ing.Endpoints, network.Endpoint{
				Addr:   mesh,
				NodeID: fmt.Sprintf("n%d", 1+(p+b)%nodes),
			})
			q.Backends = append(q.Backends, network.Backend{Addr: mesh, Port: 80})
		}

		ing.Ports = append(ing.Ports, q)
	}

	return network.Desired{Self: h.id, Ingress: ing}
}

// withoutOneBackend returns d without the last backend of its first port.
func withoutOneBackend(d network.Desired) network.Desired {
	ing := *d.Ingress
	ing.Ports = append([]network.Port(nil), ing.Ports...)
	ing.Ports[0].Backends = ing.Ports[0].Backends[:9]
	return network.Desired{Self: d.Self, Ingress: &ing}
}

// BenchmarkApply measures mesh updates for swarms of several sizes: nodes, ports, and tasks of a port.
func BenchmarkApply(b *testing.B) {
	for _, size := range []struct{ nodes, ports int }{{3, 100}, {100, 1000}, {2000, 100}} {
		l := newLab(b, 1)
		h := l.hosts[0]
		d := bigDesired(h, size.nodes, size.ports)
		states := []network.Desired{withoutOneBackend(d), d}
		apply := func(d network.Desired) { l.must(h.kernel.Apply(b.Context(), d)) }
		name := fmt.Sprintf("%dx%dx10/", size.nodes, size.ports)
		b.Run(name+"everything", func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				apply(network.Desired{Self: h.id})
				b.StartTimer()
				apply(d)
			}
		})
		b.Run(name+"one-backend", func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				apply(states[i%2])
			}
		})
		b.Run(name+"one-node", func(b *testing.B) {
			more := *d.Ingress
			more.Nodes = append(slices.Clone(more.Nodes), network.Node{
				ID:       "other",
				Index:    uint16(size.nodes + 1),
				Underlay: netip.MustParseAddr("198.18.99.1"),
				Addr:     netip.MustParseAddr("10.97.0.1"),
			})
			states := []network.Desired{{Self: h.id, Ingress: &more}, d}
			for i := 0; b.Loop(); i++ {
				apply(states[i%2])
			}
		})
		b.Run(name+"nothing", func(b *testing.B) {
			for b.Loop() {
				apply(d)
			}
		})
		b.Run(name+"check", func(b *testing.B) {
			for b.Loop() {
				l.must(h.kernel.repair(b.Context()))
			}
		})
		b.Run(name+"rules-anew", func(b *testing.B) {
			for b.Loop() {
				h.kernel.rules.Invalidate()
				l.must(h.kernel.repair(b.Context()))
			}
		})
	}
}

// BenchmarkAttach measures attaching and detaching a container.
func BenchmarkAttach(b *testing.B) {
	l := newLab(b, 1)
	k := l.hosts[0].kernel
	attach := func(i int) {
		_, err := k.Attach(b.Context(), fmt.Sprint("c", i), engine.Attachment{})
		l.must(err)
	}
	b.Run("attach", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			attach(i)
			b.StopTimer()
			l.must(k.Detach(b.Context(), fmt.Sprint("c", i)))
			b.StartTimer()
		}
	})
	b.Run("again", func(b *testing.B) {
		for b.Loop() {
			attach(0)
		}
	})
	b.Run("detach", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			b.StopTimer()
			attach(i)
			b.StartTimer()
			l.must(k.Detach(b.Context(), fmt.Sprint("c", i)))
		}
	})
}

// BenchmarkBackend measures updating 50 local containers when one of a service's 1,000 remote tasks comes or goes. It
// reports the CPU time of the whole process.
func BenchmarkBackend(b *testing.B) {
	const containers, tasks = 50, 1000
	l := newOverlayLab(b, 1)
	h, id := l.hosts[0], l.addOverlay(1)
	o := *l.nets[id]
	o.Subnets[0].Prefix = netip.MustParsePrefix("10.1.0.0/16")
	o.Peers = []network.Peer{
		{NodeID: h.id, Underlay: netip.MustParseAddr(h.addr)},
		{NodeID: "other", Underlay: netip.MustParseAddr("198.18.77.200")},
	}
	v := network.VIP{Addr: netip.MustParseAddr("10.1.0.2")}
	for i := range tasks {
		a := netip.AddrFrom4([4]byte{10, 1, byte(8 + i>>8), byte(i)})
		v.Backends = append(v.Backends, a)
		o.Endpoints = append(o.Endpoints, network.Endpoint{Addr: a, NodeID: "other"})
		o.Names = append(o.Names, network.Name{
			Name:  fmt.Sprintf("web.%04d.abcdefghijklmnopqrstuvwxy", i),
			Addrs: []netip.Addr{a},
		})
	}

	o.VIPs = []network.VIP{v}
	less := o
	less.Endpoints, less.Names = o.Endpoints[1:], o.Names[1:]
	less.VIPs = []network.VIP{{Addr: v.Addr, Backends: v.Backends[1:]}}
	states := []network.Desired{l.desired(h), l.desired(h)}
	states[0].Overlays, states[1].Overlays = []*network.Overlay{&less}, []*network.Overlay{&o}
	l.must(h.kernel.Apply(b.Context(), states[1]))
	for i := range containers {
		_, err := h.kernel.Attach(b.Context(), fmt.Sprint("c", i),
			engine.Attachment{Networks: []engine.EndpointRequest{{
				Network: id,
				Addr:    netip.AddrFrom4([4]byte{10, 1, 1, byte(10 + i)}),
			}}})
		l.must(err)
	}

	var before, after unix.Rusage
	l.must(unix.Getrusage(unix.RUSAGE_SELF, &before))
	n := 0
	for ; b.Loop(); n++ {
		l.must(h.kernel.Apply(b.Context(), states[n%2]))
	}

	l.must(unix.Getrusage(unix.RUSAGE_SELF, &after))
	used := after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano()
	b.ReportMetric(float64(used)/float64(n)/1e6, "CPU-ms/op")
}

// BenchmarkNetworks measures setup, a single change and a full reconcile on a node with 200 networks, 500 services
// and 1,000 endpoints, and one local container per network.
func BenchmarkNetworks(b *testing.B) {
	const networks, services, endpoints = 200, 500, 1000
	l := newOverlayLab(b, 1)
	h := l.hosts[0]
	d := l.desired(h)
	peers := []network.Peer{
		{NodeID: h.id, Underlay: netip.MustParseAddr(h.addr)},
		{NodeID: "other", Underlay: netip.MustParseAddr("198.18.77.200")},
	}
	for i := range networks {
		at := func(last int) netip.Addr { return netip.AddrFrom4([4]byte{10, 1, byte(i), byte(last)}) }
		o := &network.Overlay{
			ID:        fmt.Sprintf("net%03dxxxxxxxxxxxxxxxxxxx", i),
			Name:      fmt.Sprint("net", i),
			Subnets:   []network.Subnet{{Prefix: netip.PrefixFrom(at(0), 24), Gateway: at(1)}},
			VNI:       uint32(5000 + i),
			Port:      4789,
			Peers:     peers,
			Endpoints: []network.Endpoint{{Addr: at(100), NodeID: h.id}},
		}
		for k := range endpoints/networks - 1 {
			o.Endpoints = append(o.Endpoints, network.Endpoint{Addr: at(101 + k), NodeID: "other"})
		}

		for k := range services/networks + i%2 {
			o.VIPs = append(o.VIPs, network.VIP{Addr: at(10 + k), Backends: []netip.Addr{at(101), at(102)}})
			o.Names = append(o.Names, network.Name{Name: fmt.Sprint("service", k), Addrs: []netip.Addr{at(10 + k)}})
		}

		d.Overlays = append(d.Overlays, o)
	}

	cpu := func() float64 {
		var u unix.Rusage
		l.must(unix.Getrusage(unix.RUSAGE_SELF, &u))
		return float64(u.Utime.Nano()+u.Stime.Nano()) / 1e6
	}
	began, empty := cpu(), memoryKB(b)
	l.must(h.kernel.Apply(b.Context(), d))
	applied, made := cpu(), memoryKB(b)
	for i, o := range d.Overlays {
		_, err := h.kernel.Attach(b.Context(), fmt.Sprint("c", i),
			engine.Attachment{Networks: []engine.EndpointRequest{{
				Network: o.ID,
				Addr:    o.Endpoints[0].Addr,
			}}})
		l.must(err)
	}

	attached, full := cpu(), memoryKB(b)
	less := *d.Overlays[7]
	less.VIPs = []network.VIP{{Addr: less.VIPs[0].Addr, Backends: less.VIPs[0].Backends[1:]},
		less.VIPs[1], less.VIPs[2]}
	with := d
	with.Overlays = append([]*network.Overlay{}, d.Overlays...)
	with.Overlays[7] = &less
	states := []network.Desired{with, d}
	b.Run("change", func(b *testing.B) {
		before, n := cpu(), 0
		for ; b.Loop(); n++ {
			l.must(h.kernel.Apply(b.Context(), states[n%2]))
		}

		b.ReportMetric((cpu()-before)/float64(n), "CPU-ms/op")
	})
	b.Run("check", func(b *testing.B) {
		before, n := cpu(), 0
		for ; b.Loop(); n++ {
			l.must(h.kernel.repair(b.Context()))
		}

		b.ReportMetric((cpu()-before)/float64(n), "CPU-ms/op")
		b.ReportMetric((applied-began)/networks, "CPU-ms/network")
		b.ReportMetric((attached-applied)/networks, "CPU-ms/container")
		b.ReportMetric((made-empty)/networks, "KB/network")
		b.ReportMetric((full-made)/networks, "KB/container")
	})
}

// memoryKB returns the memory use of the process plus the kernel. The kernel's part is machine-wide, so the machine
// must be otherwise idle.
func memoryKB(b *testing.B) float64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	sum := float64(m.HeapInuse+m.StackInuse) / 1024
	data, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		b.Fatal(err)
	}

	for line := range strings.Lines(string(data)) {
		if f := strings.Fields(line); slices.Contains([]string{"SUnreclaim:", "Percpu:", "VmallocUsed:"}, f[0]) {
			kb, err := strconv.ParseFloat(f[1], 64)
			if err != nil {
				b.Fatal(err)
			}

			sum += kb
		}
	}

	return sum
}
