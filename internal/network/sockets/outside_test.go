package sockets

import "testing"

func TestOnlyDataOnTheDefaultRouteCounts(t *testing.T) {
	const (
		localRoutes = `Iface	Destination	Gateway 	Flags	RefCnt	Use	Metric	Mask		MTU	Window	IRTT
eth0	0001000A	00000000	0001	0	0	0	00FFFFFF	0	0	0
`
		defaultRoute = "eth1	00000000	010012AC	0003	0	0	0	00000000	0	0	0\n"
		devices      = `Inter-|   Receive                            |  Transmit
 face |bytes packets errs drop fifo frame compressed multicast|bytes packets errs drop fifo colls carrier compressed
  eth0:90000 100 0 0 0 0 0 0 80000 100 0 0 0 0 0 0
  eth1:  660  10 0 0 0 0 0 0   760  10 0 0 0 0 0 0
`
	)

	for routes, want := range map[string]int64{localRoutes: 0, localRoutes + defaultRoute: 100} {
		if sent, received := countData(devices, findDefaultInterface(routes)); sent != want || received != 0 {
			t.Errorf("got %d bytes sent and %d received, want %d and 0, for\n%s", sent, received, want, routes)
		}
	}
}
