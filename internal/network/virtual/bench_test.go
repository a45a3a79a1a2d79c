package virtual_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/ruleset"
	"shoal.dev/shoal/internal/network/virtual"
)

// BenchmarkApply replaces a namespace's 50 services of 10 tasks.
func BenchmarkApply(b *testing.B) {
	conn, vips := benchFixture(b, 50, 10)
	for b.Loop() {
		if err := virtual.Apply(conn, vips); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkChange adds and removes one backend, in one namespace and in 50.
func BenchmarkChange(b *testing.B) {
	for _, size := range []struct{ containers, services, tasks int }{{1, 50, 10},
		{1, 1, 1000}, {50, 50, 10}, {50, 1, 1000}} {
		b.Run(fmt.Sprintf("%dx%dx%d", size.containers, size.services, size.tasks), func(b *testing.B) {
			var namespaces []*ruleset.Conn
			var vips []network.VIP
			for range size.containers {
				var conn *ruleset.Conn
				conn, vips = benchFixture(b, size.services, size.tasks)
				namespaces = append(namespaces, conn)
				if err := virtual.Apply(conn, vips); err != nil {
					b.Fatal(err)
				}
			}

			less := slices.Clone(vips)
			less[size.services/2].Backends = less[size.services/2].Backends[1:]
			less = virtual.Arrange(vips, less)
			for b.Loop() {
				for _, conn := range namespaces {
					if err := virtual.Change(conn, vips, less); err != nil {
						b.Fatal(err)
					}
				}

				vips, less = less, vips
			}
		})
	}
}

// benchFixture returns a new namespace and VIPs with the given number of tasks each.
func benchFixture(b *testing.B, services, tasks int) (*ruleset.Conn, []network.VIP) {
	var vips []network.VIP
	for i := range services {
		v := network.VIP{Addr: netip.AddrFrom4([4]byte{10, 2, 0, byte(i + 2)})}
		for k := range tasks {
			v.Backends = append(v.Backends, netip.AddrFrom4([4]byte{10, byte(i + 3), byte(k >> 8), byte(k)}))
		}

		vips = append(vips, v)
	}

	return connect(b, newNamespace(b)), vips
}
