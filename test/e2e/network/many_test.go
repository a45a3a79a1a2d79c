package network_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
	"shoal.dev/shoal/test/testsize"
)

// TestManyNetworks creates many networks and single-task services on two networks each. Each task must reach its
// neighbor on both networks by name, and must not resolve services on other networks. After repeated updates, each
// node must have forwarding entries for exactly the live remote tasks (moby#52661). Removal must leave nothing
// behind.
func TestManyNetworks(t *testing.T) {
	networks := testsize.Choose(6, 200)
	services := networks * 5 / 2
	timeout := 30*time.Second + 2*time.Duration(services)*time.Second
	tl := e2e.NewLab(t, 3)
	tl.CreateSwarm(3, 1)

	begin := time.Now()
	logStep := func(what string) {
		t.Logf("%s: %s; resident memory of the daemons: %s",
			what, time.Since(begin).Round(10*time.Millisecond), daemonRSS(tl))
		begin = time.Now()
	}
	create := func(path, spec string) string {
		status, body := tl.CallAPI(1, http.MethodPost, path, spec)
		var answer struct{ ID string }
		if err := json.Unmarshal([]byte(body), &answer); err != nil || status != http.StatusCreated {
			t.Fatalf("%s: %d %s", path, status, body)
		}

		return answer.ID
	}

	subnets := map[string]netip.Prefix{} // by the network's ID
	var ids []string
	for i := range networks {
		subnet := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 100, byte(i), 0}), 24)
		id := create("/networks/create",
			fmt.Sprintf(`{"Name": "net%d", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "%s"}]}}`, i, subnet))
		subnets[id] = subnet
		ids = append(ids, id)
	}

	logStep(fmt.Sprintf("%d networks are created", networks))
	members := make([][]string, networks) // the services of each network, by name
	names := map[string]string{}          // by ID
	for i := range services {
		a, b := i%networks, (i+1+i/networks)%networks
		name := fmt.Sprintf("s%d", i)
		body := fmt.Sprintf(`{"Name": "%s", "TaskTemplate": {"Networks": [{"Target": "%s"}, {"Target": "%s"}],
			"ContainerSpec": {"Image": "busybox", "Command": ["sh", "-c", "echo %[1]s > /tmp/index.html; exec httpd -f -h /tmp"], "StopGracePeriod": 1}}}`,
			name, ids[a], ids[b])
		names[create("/services/create", body)] = name
		members[a], members[b] = append(members[a], name), append(members[b], name)
	}

	logStep(fmt.Sprintf("%d services are created", services))
	waitForwarding(tl, subnets, services, timeout)
	logStep(fmt.Sprintf("%d tasks run on two networks each, and nodes know where", services))
	checkNeighbors(tl, names, members)
	logStep(fmt.Sprintf("%d requests by name", 2*services))
	for range 2 {
		for i := range min(networks, 10) {
			tl.CLI(1, "service", "update", "--quiet", "--detach", "--force",
				"--update-parallelism", "0", fmt.Sprintf("s%d", i))
		}

		waitForwarding(tl, subnets, services, timeout)
	}

	logStep("two forced updates, and nodes know where their tasks are")
	checkNeighbors(tl, names, members)
	logStep("the requests again")
	tl.CheckNetworks()
	logStep("network check")

	for id := range names {
		if status, body := tl.CallAPI(1, http.MethodDelete, "/services/"+id, ""); status != http.StatusOK {
			t.Errorf("remove service: %d %s", status, body)
		}
	}

	for _, id := range ids {
		if status, body := tl.CallAPI(1, http.MethodDelete, "/networks/"+id, ""); status != http.StatusNoContent {
			t.Errorf("remove network: %d %s", status, body)
		}
	}

	logStep("services and networks are removed")
	tl.WaitFor(timeout, "no host has anything of them", func(context.Context) error {
		for n := 1; n <= 3; n++ {
			left, err := filepath.Glob(filepath.Join(tl.Host(n).Run, "netns", "*"))
			left = slices.DeleteFunc(left, func(path string) bool { // the host's own settings lie there too
				return strings.HasPrefix(filepath.Base(path), "forwarding-")
			})
			if err != nil || len(left) > 0 {
				return fmt.Errorf("node%d has the network namespaces %v: %v", n, left, err)
			}
		}

		return nil
	})
	logStep("no host has anything of them")
}

// daemonRSS returns the resident memory of each daemon, for logging.
func daemonRSS(tl *e2e.TestLab) string {
	var all []string
	for n := 1; n <= 3; n++ {
		all = append(all, fmt.Sprint(tl.DaemonMemory(n, "VmRSS"), " kB"))
	}

	return strings.Join(all, ", ")
}

// checkNeighbors checks that each service reaches the next one on each of its networks by name, and that s0 cannot
// resolve an unrelated service. names maps service IDs to names, and members lists the services on each network.
func checkNeighbors(tl *e2e.TestLab, names map[string]string, members [][]string) {
	tl.T.Helper()
	_, body := tl.CallAPI(1, http.MethodGet, `/tasks?filters={"desired-state":["running"]}`, "")
	var tasks []swarm.Task
	if err := json.Unmarshal([]byte(body), &tasks); err != nil {
		tl.T.Fatal(err)
	}

	sandboxes := map[string]string{} // the network namespace of each service's task
	for _, t := range tasks {
		if t.Status.ContainerStatus == nil {
			tl.T.Fatalf("task %s has no container", t.ID)
		}

		for n := 1; n <= 3; n++ {
			file := filepath.Join(tl.Host(n).Run, "netns", t.Status.ContainerStatus.ContainerID)
			if _, err := os.Stat(file); err == nil {
				sandboxes[names[t.ServiceID]] = file
			}
		}
	}

	g := errgroup.Group{}
	g.SetLimit(8)
	for i, list := range members {
		for j, service := range list {
			g.Go(func() error {
				next := list[(j+1)%len(list)]
				ctx, cancel := context.WithTimeout(tl.T.Context(), 10*time.Second)
				defer cancel()
				return lab.Wait(ctx, fmt.Sprintf("on network %d, %s is answered by %s", i, service, next),
					func(ctx context.Context) error {
						got, err := getByName(ctx, sandboxes[service], next)
						if err == nil && got != next {
							return lab.GiveUp(fmt.Errorf("%q answers", got))
						}

						return err // the server may still be starting
					})
			})
		}
	}

	if err := g.Wait(); err != nil {
		tl.T.Error(err)
	}

	unrelated := slices.DeleteFunc(slices.Concat(members...), func(s string) bool {
		return slices.ContainsFunc(members, func(list []string) bool {
			return slices.Contains(list, s) && slices.Contains(list, "s0")
		})
	})
	var unknown *net.DNSError
	if _, err := getByName(tl.T.Context(), sandboxes["s0"], unrelated[0]); !errors.As(err, &unknown) {
		tl.T.Errorf("s0 finds %s, which is on none of its networks: %v", unrelated[0], err)
	}
}

// getByName resolves name and fetches its web page from inside a container's network namespace.
func getByName(ctx context.Context, namespace, name string) (string, error) {
	dial := func(ctx context.Context, proto, addr string) (c net.Conn, err error) {
		err = lab.Within(namespace, func() error {
			c, err = (&net.Dialer{FallbackDelay: -1}).DialContext(ctx, proto, addr)
			return err
		})
		return c, err
	}
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, proto, _ string) (net.Conn, error) {
		return dial(ctx, proto, "127.0.0.11:53")
	}}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	addrs, err := resolver.LookupNetIP(ctx, "ip4", name+".")
	if err != nil {
		return "", err
	}

	c := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addrs[0].String()+"/", nil)
	if err != nil {
		return "", err
	}

	resp, err := c.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	return strings.TrimSpace(string(text)), err
}

// waitForwarding waits until exactly count tasks run and each host has forwarding entries for exactly the remote
// tasks on its networks.
func waitForwarding(tl *e2e.TestLab, networks map[string]netip.Prefix, count int, timeout time.Duration) {
	tl.T.Helper()
	hosts := map[string]int{} // by the node's ID
	for line := range strings.Lines(tl.CLI(1, "node", "ls", "--format", "{{.ID}} {{.Hostname}}")) {
		id, name, _ := strings.Cut(strings.TrimSpace(line), " ")
		for n := 1; n <= 3; n++ {
			if name == tl.Host(n).Name {
				hosts[id] = n
			}
		}
	}

	ctx, cancel := context.WithTimeout(tl.T.Context(), timeout)
	defer cancel()
	pause := time.NewTicker(time.Duration(4*count) * time.Millisecond) // a poll costs the manager about 80 µs per task
	defer pause.Stop()
	for {
		err := checkForwarding(tl, networks, hosts, count)
		if err == nil {
			return
		}

		select {
		case <-pause.C:
		case <-ctx.Done():
			tl.T.Fatalf("timed out after %s: %v", timeout, err)
		}
	}
}

func checkForwarding(tl *e2e.TestLab, networks map[string]netip.Prefix, hosts map[string]int, count int) error {
	status, body := tl.CallAPI(1, http.MethodGet, "/tasks", "")
	var tasks []struct {
		NodeID              string
		Status              struct{ State string }
		NetworksAttachments []struct{ Addresses []netip.Prefix }
	}
	if err := json.Unmarshal([]byte(body), &tasks); err != nil || status != http.StatusOK {
		return fmt.Errorf("%d: %w", status, err)
	}

	running := 0
	live := map[netip.Addr]int{} // host number by task address
	for _, t := range tasks {
		switch t.Status.State {
		case "running":
			running++
			for _, a := range t.NetworksAttachments {
				live[a.Addresses[0].Addr()] = hosts[t.NodeID]
			}
		case "complete", "failed", "shutdown", "rejected", "remove", "orphaned":
		default:
			return fmt.Errorf("a task is %s, and %d run", t.Status.State, running)
		}
	}

	if running != count {
		return fmt.Errorf("%d tasks run", running)
	}

	for n := 1; n <= 3; n++ {
		for id, subnet := range networks {
			want, here := map[netip.Addr]bool{}, false
			for a, at := range live {
				if subnet.Contains(a) && at == n {
					here = true
				} else if subnet.Contains(a) {
					want[a] = true
				}
			}

			segment := filepath.Join(tl.Host(n).Run, "netns", "net-"+id)
			if _, err := os.Stat(segment); (err == nil) != here {
				return fmt.Errorf("node%d has a part of %s: %t, and a task on it: %t", n, subnet, !here, here)
			}
			if !here {
				continue
			}
			if err := withNetlink(segment, func(h *netlink.Handle) error { return checkSegment(h, want) }); err != nil {
				return fmt.Errorf("node%d, %s: %w", n, subnet, err)
			}
		}
	}

	return nil
}

// checkSegment checks that a network segment has neighbor and forwarding entries for exactly the addresses in want.
func checkSegment(h *netlink.Handle, want map[netip.Addr]bool) error {
	tunnel, err := h.LinkByName("vxlan0")
	if err != nil {
		return err
	}

	neighbours, err := h.NeighList(tunnel.Attrs().Index, netlink.FAMILY_V4)
	if err != nil {
		return err
	}

	entries, err := h.NeighList(tunnel.Attrs().Index, unix.AF_BRIDGE)
	if err != nil {
		return err
	}

	var permanent, forwarded, expected []string
	for a := range want {
		expected = append(expected, net.HardwareAddr(network.MAC(a)).String())
	}

	for _, e := range neighbours {
		if e.State&netlink.NUD_PERMANENT != 0 {
			permanent = append(permanent, e.HardwareAddr.String())
		}
	}

	for _, e := range entries {
		if e.IP != nil {
			forwarded = append(forwarded, e.HardwareAddr.String())
		}
	}

	for _, l := range [][]string{permanent, forwarded, expected} {
		slices.Sort(l)
	}

	if !slices.Equal(permanent, expected) || !slices.Equal(forwarded, expected) {
		return fmt.Errorf("neighbours %v and forwarding entries %v, want %v", permanent, forwarded, expected)
	}

	return nil
}

// withNetlink calls fn with a netlink handle in the network namespace at path.
func withNetlink(path string, fn func(*netlink.Handle) error) error {
	ns, err := netns.GetFromPath(path)
	if err != nil {
		return err
	}
	defer ns.Close()

	h, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer h.Close()

	return fn(h)
}
