package network_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

var floatingAddrs = []string{"198.18.0.245", "2001:2::245"}

// floatingHolder returns the one among hosts that has the floating addresses, or 0 if none has any.
func floatingHolder(tl *e2e.TestLab, ctx context.Context, hosts ...int) (holder int, err error) {
	for _, n := range hosts {
		out, err := tl.Command(ctx, n, "ip", "-brief", "address").Output()
		ipv4, ipv6 := strings.Contains(string(out), floatingAddrs[0]), strings.Contains(string(out), floatingAddrs[1])
		if err != nil || ipv4 != ipv6 || ipv4 && holder != 0 {
			return 0, fmt.Errorf("the holder is %d, and node%d has (%v):\n%s", holder, n, err, out)
		}
		if ipv4 {
			holder = n
		}
	}
	return holder, nil
}

// waitFloating waits until exactly one of hosts, but not former, has the addresses and serves the client at them.
func waitFloating(tl *e2e.TestLab, what string, former int, hosts ...int) (holder int) {
	tl.T.Helper()
	tl.WaitFor(time.Minute, what, func(ctx context.Context) (err error) {
		holder, err = floatingHolder(tl, ctx, hosts...)
		if holder == 0 || holder == former {
			return fmt.Errorf("the holder is %d (%v)", holder, err)
		}
		return getFloating(tl, lab.ClientNamespace)
	})

	return holder
}

func getFloating(tl *e2e.TestLab, namespace string) error {
	for _, addr := range floatingAddrs {
		if _, err := tl.GetHello(namespace, "http://"+net.JoinHostPort(addr, "8080")); err != nil {
			return err
		}
	}
	return nil
}

func refuseBadFloatingAddresses(tl *e2e.TestLab) {
	for addr, want := range map[string]string{
		"198.18.0.245/24": "omit the prefix length",
		"198.18.0.255":    "reserved",
		"198.18.9.9":      "none of the manager's Ethernet subnets",
		tl.Host(2).Addr:   "belongs to node node2",
		lab.ClientAddr:    "another host responds",
		"2001:2::250":     "another host responds",
	} {
		tl.WantRefusal(2, []string{addr, want}, "swarm", "update", "--floating-address", addr)
	}
}

func TestFloatingAddress(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	tl := e2e.NewLab(t, 4)
	tl.CreateSwarm(4, 3)
	tl.CLI(1, "service", "create", "-d", "-p", "8080:80", "--constraint", "node.role==worker", "hello:1")
	refuseBadFloatingAddresses(tl)

	// Without announcements, the client would use a former holder's MAC address for an hour.
	const keepNeighbors = "echo 3600000 | tee /proc/sys/net/ipv?/neigh/*/base_reachable_time_ms"
	must(tl.Command(t.Context(), 0, "sh", "-c", keepNeighbors).Run())

	tl.CLI(2, "swarm", "update", "--floating-address", strings.Join(floatingAddrs, ","))
	holder := waitFloating(tl, "the addresses are set", 0, 1, 2, 3)
	tl.WaitFor(time.Minute, "the holder can use them too", func(context.Context) error {
		return getFloating(tl, tl.Host(holder).Namespace)
	})

	frozen := holder
	must(tl.Freeze(frozen))
	holder = waitFloating(tl, "the holder's daemon hangs", frozen, 1, 2, 3)
	must(tl.Thaw(frozen))
	tl.WaitFor(time.Minute, "the thawed manager follows", func(ctx context.Context) error {
		_, err := tl.Shoal(ctx, frozen, "swarm", "update", "--task-history-limit", "4")
		return err
	})

	alive := []int{1, 2, 3}
	for _, what := range []string{"the holder is lost", "the next holder is lost, and the quorum"} {
		began := time.Now()
		must(tl.Cut(t.Context(), holder))
		alive = slices.DeleteFunc(alive, func(n int) bool { return n == holder })
		holder = waitFloating(tl, what, holder, alive...)
		t.Logf("%s: node%d serves after %.1f s", what, holder, time.Since(began).Seconds())
	}

	tl.CLI(holder, "swarm", "init", "--force-new-cluster", "--advertise-addr", "eth0")
	waitFloating(tl, "the last holder has recovered the swarm", 0, holder)

	must(tl.Cut(t.Context(), holder))
	tl.WantRefusal(holder, []string{"eth0 has no link"}, "swarm", "update", "--floating-address", "198.18.0.244")
}
