package network_test

import (
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// bootHomes returns a server and two machines in two homes, without Shoal. Both have the address 192.168.1.10.
func bootHomes(t *testing.T) e2e.Laptop {
	return e2e.NewLabWith(t, lab.Options{Nodes: 3, Off: true, Homes: [][]int{{2}, {3}}}).BootBare(3)
}

// TestNATByHand runs $SHOAL_BY_HAND, such as bash, on the laptop of [bootHomes].
func TestNATByHand(t *testing.T) {
	script := os.Getenv("SHOAL_BY_HAND")
	if script == "" {
		t.Skip("SHOAL_BY_HAND names no command")
	}

	lt := bootHomes(t)
	cmd := lt.ShellCommand(t.Context(), script)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), cmd.Env...) // for bin/lab
	lt.Check(cmd.Run())
}

// TestUpBehindNAT makes a swarm of a server and two homes, and uses all that passes between nodes.
func TestUpBehindNAT(t *testing.T) {
	const up = "shoal up root@198.18.0.241:2202 root@198.18.0.1 root@198.18.0.242:2203"
	lt := bootHomes(t)

	lt.Expect(1, up+",role=manager", "it is behind NAT", e2e.NothingChanged)
	lt.Run(up, "new worker, behind NAT", "1 manager and 2 workers", "through 3 tunnels", "relays 1 tunnel")
	lt.Expect(1, "shoal node promote node2", "behind NAT at 198.18.0.241")

	startPair(lt.TestLab, 2, 3)
	waitWay(lt.TestLab, 1, 2, 3, "through node1")
	lt.Run("shoal exec $(shoal service ps -q client) wget -qO- web", "hostname")
	wantPorts(lt.TestLab)

	lt.EnableEdge(1)
	lt.Run("shoal service update -q web --label-add 'traefik.http.routers.web.rule=PathPrefix(`/`)' " +
		"--label-add traefik.http.services.web.loadbalancer.server.port=80")
	lt.WaitAllRespond(lab.ClientNamespace, "http://198.18.0.1", 1, time.Minute)

	// Only the other home has this image.
	lt.RunOn(2, "ip route add unreachable 198.18.0.251")
	lt.Run("shoal service update -q --constraint-rm node.hostname==node3 --constraint-add node.hostname==node2 web")

	lt.Run(`mkdir app && printf 'FROM busybox\nRUN date >/built' >app/Dockerfile`)
	lt.Run("shoal build -qt swarm.alt/own app")
	lt.Run("shoal service create -q --update-monitor 100ms --name db --constraint node.hostname==node2 " +
		"--mount src=data,dst=/data --stop-signal KILL swarm.alt/own sh -c 'hostname >>/data/starts; sleep 9999'")
	lt.Run("shoal service update -q --constraint-rm node.hostname==node2 db && shoal volume move data node3")
	lt.Run("shoal --node node3 run --rm -v data:/data busybox test -s /data/starts")

	const remedy = "ip link set eth0 mtu 1388"
	lt.Check(lt.ImpairLink(t.Context(), 2, lab.Impairment{MTU: 1400}))
	lt.Expect(1, "shoal network check", "on node2, whose line may use PPPoE", remedy)
	lt.RunOn(2, remedy)
	waitWay(lt.TestLab, 1, 2, 3, "through node1")

	lt.Check(lt.ImpairLink(t.Context(), 1, lab.Impairment{ClosedPort: 7946}))
	lt.Expect(1, up, "blocked", "addr=tailscale0")
	lt.Check(lt.ClearImpairment(t.Context(), 1))
}

// TestUpThroughForwardingNAT has machines as in two clouds: their routers pass everything, so they need no relay.
func TestUpThroughForwardingNAT(t *testing.T) {
	lt := bootHomes(t)
	for home := 1; home <= 2; home++ {
		lt.Run("ip netns exec " + lab.RouterNamespace(home) + " nft 'insert rule ip router out oifname eth0 masquerade; " +
			"add rule ip router ssh iifname eth0 dnat to 192.168.1.10'")
	}

	lt.Run("shoal up root@198.18.0.1 root@198.18.0.241 root@198.18.0.242", "3 managers and 0 workers", "3 tunnels")
}

// wantPorts checks that the port of web answers on the server and in the other home, and sees its clients.
func wantPorts(tl *e2e.TestLab) {
	for _, c := range []struct{ namespace, url, client string }{
		{lab.ClientNamespace, "http://198.18.0.1:8080", lab.ClientAddr},
		{lab.RouterNamespace(1), "http://198.18.0.1:8080", "198.18.0.241"},
		{lab.RouterNamespace(1), "http://192.168.1.10:8080", "192.168.1.1"},
	} {
		if got := fmt.Sprint(tl.WaitAllRespond(c.namespace, c.url, 1, time.Minute)); !strings.Contains(got, c.client) {
			tl.T.Errorf("%s responds %s, want the client %s", c.url, got, c.client)
		}
	}
}

// startPair starts the services client and web on two hosts, and one network.
func startPair(tl *e2e.TestLab, client, web int) {
	const create = "service create -q --update-monitor 100ms --network app --constraint node.hostname==node%d --name %s"
	tl.CLI(1, "network", "create", "--driver", "overlay", "app")
	tl.CLI(1, strings.Fields(fmt.Sprintf(create, client, "client --stop-signal KILL busybox sleep 9999"))...)
	tl.CLI(1, strings.Fields(fmt.Sprintf(create, web, "web -p 8080:80 "+lab.Registry+"/hello:1"))...)
}

// waitWay waits until packets pass between two hosts by a way.
func waitWay(tl *e2e.TestLab, via, a, b int, way string) {
	tl.T.Helper()
	want := regexp.MustCompile(fmt.Sprintf(`node%d - node%d +%s +\d+ bytes arrive both ways`, a, b, way))
	tl.WaitFor(time.Minute, want.String(), func(context.Context) error {
		out, err := tl.TryCLI(via, "network", "check")
		if !want.MatchString(out) {
			return fmt.Errorf("%s\n%v", out, err)
		}
		return nil
	})
}

// joinHomes makes an encrypted swarm whose first hosts are the managers.
func joinHomes(tl *e2e.TestLab, nodes, managers int) {
	tl.CreateSwarm(nodes, managers)
	tl.WantRefusal(1, []string{"behind NAT"}, "node", "promote", tl.Host(nodes).Name)
	tl.CLI(1, "swarm", "update", "--encrypt")
}

// wantHealing causes a fault, waits until host n reaches web again, and logs how long that took.
func wantHealing(tl *e2e.TestLab, n int, fault string, cause func() error) {
	tl.T.Helper()
	began := time.Now()
	tl.Check(cause())
	tl.WaitFor(time.Minute, "web answers after "+fault, func(context.Context) error {
		_, err := tl.GetHello(tl.Host(n).Namespace, "http://127.0.0.1:8080")
		return err
	})
	tl.T.Logf("%s: healed in %.1f s", fault, time.Since(began).Seconds())
}

// TestNATHeals has three managers, a home with hosts 4 and 5, and one with host 6.
func TestNATHeals(t *testing.T) {
	tl, ctx := e2e.NewLabWith(t, lab.Options{Nodes: 6, Homes: [][]int{{4, 5}, {6}}}), t.Context()
	joinHomes(tl, 6, 3)
	startPair(tl, 6, 4)
	waitWay(tl, 1, 4, 5, "direct")
	waitWay(tl, 1, 4, 6, "through node1")

	wantHealing(tl, 6, "a new public address", func() error { return tl.Redial(ctx, 1, "198.18.0.201") })
	waitWay(tl, 1, 4, 5, "direct")
	wantHealing(tl, 5, "a wall within a home", func() error {
		return tl.Command(ctx, 5, "ip", "route", "add", "blackhole", "192.168.1.10").Run()
	})

	wantHealing(tl, 6, "the relay's death", func() error { return tl.Kill(ctx, 1) })
	waitWay(tl, 2, 4, 6, "through node2")
	wantHealing(tl, 6, "the relay's closed port", func() error {
		return tl.ImpairLink(ctx, 2, lab.Impairment{ClosedPort: 7946})
	})

	tl.Check(tl.ClearImpairment(ctx, 2))
	tl.Check(tl.Start(ctx, 1))
	waitWay(tl, 2, 4, 6, "through node1")
}

// TestOnlyRelay measures the relay of a swarm with one manager, and takes it away.
func TestOnlyRelay(t *testing.T) {
	tl, ctx := e2e.NewLabWith(t, lab.Options{Nodes: 4, Homes: [][]int{{2}, {3, 4}}}), t.Context()
	joinHomes(tl, 3, 1)
	token := tl.CLI(1, "swarm", "join-token", "-q", "manager")
	tl.WantRefusal(4, []string{"behind NAT"}, "swarm", "join", "--token", token, tl.Host(1).Addr)

	startPair(tl, 2, 3)
	waitWay(tl, 1, 2, 3, "through node1")
	for range 3 {
		t.Logf("direct: %.0f Mbit/s, relayed: %.0f Mbit/s", measureDownload(tl, 1), measureDownload(tl, 2))
	}

	wantHealing(tl, 2, "the end of the relay's daemon", func() error { return tl.KillDaemon(ctx, 1) })
	tl.Check(tl.Kill(ctx, 1))
	wantHealing(tl, 2, "the relay's reboot", func() error { return tl.Start(ctx, 1) })
}

// measureDownload returns the Mbit/s at which host n gets data from web.
func measureDownload(tl *e2e.TestLab, n int) float64 {
	began := time.Now()
	resp, err := lab.HTTPClient(tl.Host(n).Namespace, time.Minute).Get("http://127.0.0.1:8080/zeros?bytes=100000000")
	tl.Check(err)
	defer resp.Body.Close()

	size, err := io.Copy(io.Discard, resp.Body)
	tl.Check(err)
	return float64(size) * 8 / 1e6 / time.Since(began).Seconds()
}

// TestMixedMTUs has one node on an interface of a VPN's size.
func TestMixedMTUs(t *testing.T) {
	tl := e2e.NewLab(t, 2)
	tl.RunOn(2, "ip link set eth0 mtu 1280")
	tl.CreateSwarm(2, 1)
	startPair(tl, 1, 2)

	tl.CLI(1, "exec", tl.CLI(1, "ps", "--quiet"), "ping", "-c", "1", "-s", "3000", "tasks.web")
	tl.WaitAllRespond(lab.ClientNamespace, "http://["+tl.Host(1).Addr6+"]:8080", 1, time.Minute)
}
