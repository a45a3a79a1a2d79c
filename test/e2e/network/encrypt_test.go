package network_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

const (
	// secretText fills the connections of a test, so that a tap finds it in any plain packet.
	secretText = "nobody-may-read-this"
	// maxSwitchPause is the longest that the switch to encryption may hold up a connection.
	maxSwitchPause = 2 * time.Second
)

// TestSwitchToEncryption switches a swarm on public addresses while connections of every kind carry full-sized
// segments. A first attempt meets a closed port and is taken back. The client ignores IPv4's ICMP, as many do.
func TestSwitchToEncryption(t *testing.T) {
	tl := e2e.NewLab(t, 3)
	createPublicSwarm(tl, "--encrypt=false")

	tl.CLI(1, "network", "create", "--driver", "overlay", "--attachable", "--ipv6", "app")
	tl.CLI(1, "network", "create", "--driver", "overlay", "--opt", "com.docker.network.driver.mtu=1300", "small")
	for name, node := range map[string]string{"server": "node2", "user": "node3"} {
		args := []string{"service", "create", "--detach", "--name", name, "--constraint", "node.hostname==" + node,
			"--network", "app", "--network", "small"}
		if name == "server" {
			args = append(args, "--publish", "9000:9000", "--replicas", "2") // one resets what strays to it
		}
		tl.CLI(1, append(args, "hello:1")...)
	}

	tl.CLI(1, "run", "--detach", "--name", "plain", "--network", "app", "hello:1")
	tl.WaitRunning(1, "server", 2, time.Minute)
	tl.WaitRunning(1, "user", 1, time.Minute)
	tasks := tl.CLI(1, "service", "ps", "--quiet", "server", "user")

	inspect := func(n int, name, format string) string {
		return tl.CLI(n, "inspect", "--format", format, tl.CLI(n, "ps", "--quiet", "--filter", "name="+name))
	}
	const namespace = "/proc/{{.State.Pid}}/ns/net"
	serverAt := func(field string) string {
		return net.JoinHostPort(inspect(2, "server.1", "{{.NetworkSettings.Networks."+field+"}}"), "9000")
	}
	meshAt := func(addr string) string { return net.JoinHostPort(addr, "9000") }

	serveEcho(tl, inspect(2, "server.1", namespace), ":9000")
	tl.InNamespace(lab.ClientNamespace, "nft", "add table inet deaf; "+
		"add chain inet deaf in { type filter hook input priority 0; }; "+
		"add rule inet deaf in icmp type destination-unreachable drop")

	client, host := "/run/netns/"+lab.ClientNamespace, "/run/netns/"+tl.Host(3).Namespace
	user, plain := inspect(3, "user", namespace), inspect(1, "plain", namespace)
	wire := startTap(tl, 2, secretText) // all of it passes node2's link inside a tunnel
	streams := map[string]func() (time.Duration, error){
		"client to mesh":              startStream(tl, client, meshAt(tl.Host(1).Addr)),
		"client to mesh, IPv6":        startStream(tl, client, meshAt(tl.Host(1).Addr6)),
		"host to mesh":                startStream(tl, host, meshAt("127.0.0.1")),
		"task to mesh":                startStream(tl, user, meshAt(tl.Host(3).Addr)),
		"task to task":                startStream(tl, user, serverAt("app.IPAddress")),
		"task to task, IPv6":          startStream(tl, user, serverAt("app.GlobalIPv6Address")),
		"task to task, MTU of 1300":   startStream(tl, user, serverAt("small.IPAddress")),
		"plain container to the task": startStream(tl, plain, serverAt("app.IPAddress")),
	}

	const exposed = "plain text on networks app, ingress, small, though node1, node2, node3 have public addresses"
	if health := tl.CLI(1, "swarm", "health"); !strings.Contains(health, exposed) {
		t.Errorf("swarm health lacks %q:\n%s", exposed, health)
	}

	tl.InNamespace(tl.Host(3).Namespace, "nft", "add table inet closed; "+
		"add chain inet closed in { type filter hook input priority 0; }; add rule inet closed in udp dport 7946 drop")
	tl.WantRefusal(1, []string{"taken back", "node3", "7946/udp"}, "swarm", "update", "--encrypt")
	tl.InNamespace(tl.Host(3).Namespace, "nft", "delete table inet closed")
	if wire.count(secretText) == 0 {
		t.Fatal("the tap sees no plain text before the switch")
	}

	t.Log(tl.CLI(1, "swarm", "update", "--encrypt"))
	wire = startTap(tl, 2, secretText)
	tl.CLI(1, "network", "create", "--driver", "overlay", "later")
	for name, stop := range streams {
		pause, err := stop()
		t.Logf("%s: longest pause %s", name, pause.Round(time.Millisecond))
		if err != nil || pause > maxSwitchPause {
			t.Errorf("%s: paused for %s, and ended with %v", name, pause, err)
		}
	}

	if n := wire.count(secretText); n > 0 {
		t.Errorf("%d packets contain plain text after the switch", n)
	}
	if after := tl.CLI(1, "service", "ps", "--quiet", "server", "user"); after != tasks {
		t.Errorf("the tasks are %q, and were %q", after, tasks)
	}
	if got := tl.CLI(1, "network", "inspect", "--format", "{{.Options.encrypted}}", "later"); got != "true" {
		t.Errorf("a new network has encrypted=%s", got)
	}

	tl.CheckNetworks()
}

// TestUpOnPublicAddresses checks the three ways in which `up` meets a public address.
func TestUpOnPublicAddresses(t *testing.T) {
	lt := e2e.NewLabWith(t, lab.Options{Nodes: 2, Off: true}).BootBare(2)
	lt.OnMachine(1, "ip route add 203.0.113.2 via 198.18.0.2")
	lt.OnMachine(2, "ip link add public type bridge; ip address add 203.0.113.2 dev public; ip link set public up")
	const (
		up        = "shoal up -y --new root@198.18.0.1 root@198.18.0.2,addr="
		encrypted = "shoal network inspect ingress --format 'encrypted={{.Options.encrypted}}'"
	)
	dissolve := func() {
		lt.OnMachine(2, "shoal swarm leave")
		lt.OnMachine(1, "shoal swarm leave --force")
	}

	lt.Run(up+"203.0.113.2", "The addresses are public: traffic between nodes is encrypted (7946/udp).")
	dissolve()

	lt.Run(up+"public", "Some addresses are public", "Traffic between nodes is encrypted")
	lt.Run(encrypted, "encrypted=true")
	dissolve()

	lt.Run(up + "public --encrypt=false")
	lt.Run("shoal up root@198.18.0.2", "plain text on network ingress")
	lt.Run("shoal up --encrypt root@198.18.0.2; "+encrypted, "encrypted=true")
}

// createPublicSwarm makes host 1 the manager of all hosts, with tunnels between addresses that count as public.
func createPublicSwarm(tl *e2e.TestLab, initFlags ...string) {
	tl.T.Helper()
	hosts, err := tl.Hosts()
	tl.Check(err)

	for i, h := range hosts {
		public := fmt.Sprint("203.0.113.", i+1)
		tl.InNamespace(h.Namespace, "ip", "address", "add", public+"/24", "dev", "eth0")
		addrs := []string{"--advertise-addr", h.Addr, "--data-path-addr", public}
		if i == 0 {
			tl.CLI(1, append(append([]string{"swarm", "init"}, addrs...), initFlags...)...)
			continue
		}

		token := tl.CLI(1, "swarm", "join-token", "--quiet", "worker")
		tl.CLI(i+1, append([]string{"swarm", "join", "--token", token, hosts[0].Addr}, addrs...)...)
		tl.WaitNodeStatus(1, i+1, "Ready", 20*time.Second)
	}
}

// serveEcho returns what it receives at addr, in the network namespace at file, until the test finishes.
func serveEcho(tl *e2e.TestLab, file, addr string) {
	tl.T.Helper()
	var l net.Listener
	tl.Check(lab.Within(file, func() (err error) {
		l, err = net.Listen("tcp", addr)
		return err
	}))
	tl.T.Cleanup(func() { _ = l.Close() })

	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				_, _ = io.Copy(c, struct{ io.Reader }{c}) // the client notices a failure
			}()
		}
	}()
}

// startStream keeps one connection to an echo server busy. stop lets it carry some more, and returns its longest pause.
func startStream(tl *e2e.TestLab, file, addr string) (stop func() (time.Duration, error)) {
	tl.T.Helper()
	var c net.Conn
	tl.WaitFor(20*time.Second, "a connection to "+addr, func(context.Context) error {
		return lab.Within(file, func() (err error) {
			c, err = net.DialTimeout("tcp", addr, time.Second)
			return err
		})
	})
	tl.T.Cleanup(func() { _ = c.Close() })

	var longest time.Duration
	stopping, done := make(chan struct{}), make(chan error, 1)
	go func() {
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()

		for left := 10; left > 0; <-tick.C {
			// One segment that only a plain tunnel carries in one piece, and a batch that the kernel divides late.
			for _, size := range []int{1360, 32 << 10} {
				began := time.Now()
				if err := echo(c, size); err != nil {
					done <- err
					return
				}
				longest = max(longest, time.Since(began))
			}

			select {
			case <-stopping:
				left--
			default:
			}
		}
		done <- nil
	}()

	return func() (time.Duration, error) {
		close(stopping)
		err := <-done
		return longest, err
	}
}

// echo sends size bytes of secretText, and reads them back.
func echo(c net.Conn, size int) error {
	sent := bytes.Repeat([]byte(secretText), size/len(secretText))
	got := make([]byte, len(sent))
	if err := c.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
		return err
	}
	if _, err := c.Write(sent); err != nil {
		return err
	}
	if _, err := io.ReadFull(c, got); err != nil {
		return err
	}
	if !bytes.Equal(got, sent) {
		return errors.New("the echo differs")
	}
	return nil
}
