package network

import (
	"fmt"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// BenchmarkOverlays measures a manager's cost per change: deriving and comparing 200 networks with 500 services and
// 1,000 tasks.
func BenchmarkOverlays(b *testing.B) {
	const run = swarm.TaskStateRunning
	in := Input{Port: 4789}
	for i := range 3 {
		in.Nodes = append(in.Nodes, node(fmt.Sprint("n", i), uint16(i+1), swarm.NodeStateReady))
	}

	var networks []*cluster.Network
	for i := range 200 {
		networks = append(networks,
			overlayNetwork(fmt.Sprint("net", i), fmt.Sprintf("10.1.%d.0/24", i), fmt.Sprint(5000+i)))
	}

	for i := range 500 {
		id, at := fmt.Sprint("s", i), i%200
		in.Services = append(in.Services, serviceOn(id, networks[at].ID, fmt.Sprintf("10.1.%d.%d", at, 10+i/200)))
		for k := range 2 {
			t := task(fmt.Sprint("t", i, "-", k), id, fmt.Sprint("n", (i+k)%3), "", run, run)
			in.Tasks = append(in.Tasks, withAddr(t, networks[at].ID, fmt.Sprintf("10.1.%d.%d", at, 100+i/200*2+k), k+1))
		}
	}

	old := DeriveOverlays(in, networks)
	b.ReportAllocs()
	for b.Loop() {
		for i, o := range DeriveOverlays(in, networks) {
			if !o.Equal(old[i]) {
				b.Fatal("it is different")
			}
		}
	}
}
