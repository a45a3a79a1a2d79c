package lab_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

var floatingAddrs = []string{"198.18.0.245", "2001:2::245"}

// floatingHolder returns the one among hosts that has the floating addresses, or 0 if none has any.
func (tl *testLab) floatingHolder(ctx context.Context, hosts ...int) (holder int, err error) {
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
func (tl *testLab) waitFloating(what string, former int, hosts ...int) (holder int) {
	tl.t.Helper()
	tl.waitFor(time.Minute, what, func(ctx context.Context) (err error) {
		holder, err = tl.floatingHolder(ctx, hosts...)
		if holder == 0 || holder == former {
			return fmt.Errorf("the holder is %d (%v)", holder, err)
		}
		return tl.getFloating(lab.ClientNamespace)
	})

	return holder
}

func (tl *testLab) getFloating(namespace string) error {
	for _, addr := range floatingAddrs {
		if _, err := tl.getHello(namespace, "http://"+net.JoinHostPort(addr, "8080")); err != nil {
			return err
		}
	}
	return nil
}

func (tl *testLab) refuseBadFloatingAddresses() {
	for addr, want := range map[string]string{
		"198.18.0.245/24": "omit the prefix length",
		"198.18.0.255":    "reserved",
		"198.18.9.9":      "none of the manager's Ethernet subnets",
		tl.Host(2).Addr:   "belongs to node node2",
		lab.ClientAddr:    "another host responds",
		"2001:2::250":     "another host responds",
	} {
		tl.wantRefusal(2, []string{addr, want}, "swarm", "update", "--floating-address", addr)
	}
}

func TestFloatingAddress(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	tl := newTestLab(t, 4)
	tl.createSwarm(4, 3)
	tl.shoal(1, "service", "create", "-d", "-p", "8080:80", "--constraint", "node.role==worker", "hello:1")
	tl.refuseBadFloatingAddresses()

	// Without announcements, the client would use a former holder's MAC address for an hour.
	const keepNeighbors = "echo 3600000 | tee /proc/sys/net/ipv?/neigh/*/base_reachable_time_ms"
	must(tl.Command(t.Context(), 0, "sh", "-c", keepNeighbors).Run())

	tl.shoal(2, "swarm", "update", "--floating-address", strings.Join(floatingAddrs, ","))
	holder := tl.waitFloating("the addresses are set", 0, 1, 2, 3)
	tl.waitFor(time.Minute, "the holder can use them too", func(context.Context) error {
		return tl.getFloating(tl.Host(holder).Namespace)
	})

	frozen := holder
	must(tl.Freeze(frozen))
	holder = tl.waitFloating("the holder's daemon hangs", frozen, 1, 2, 3)
	must(tl.Thaw(frozen))
	tl.waitFor(time.Minute, "the thawed manager follows", func(ctx context.Context) error {
		_, err := tl.Shoal(ctx, frozen, "swarm", "update", "--task-history-limit", "4")
		return err
	})

	alive := []int{1, 2, 3}
	for _, what := range []string{"the holder is lost", "the next holder is lost, and the quorum"} {
		began := time.Now()
		must(tl.Cut(t.Context(), holder))
		alive = slices.DeleteFunc(alive, func(n int) bool { return n == holder })
		holder = tl.waitFloating(what, holder, alive...)
		t.Logf("%s: node%d serves after %.1f s", what, holder, time.Since(began).Seconds())
	}

	tl.shoal(holder, "swarm", "init", "--force-new-cluster", "--advertise-addr", "eth0")
	tl.waitFloating("the last holder has recovered the swarm", 0, holder)

	must(tl.Cut(t.Context(), holder))
	tl.wantRefusal(holder, []string{"eth0 has no link"}, "swarm", "update", "--floating-address", "198.18.0.244")
}
