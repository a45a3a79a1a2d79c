package containerd

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network/overlay"
	"shoal.dev/shoal/test/need"
)

// useRealNetwork gives the engine a real network, in a separate netns, for the rest of the test.
func (fx *fixture) useRealNetwork(t *testing.T) {
	t.Helper()
	need.Programs(t, "nft")

	name := fmt.Sprintf("shoalt-engine-%d", os.Getpid())
	for _, argv := range [][]string{{"netns", "add", name}, {"-n", name, "link", "set", "lo", "up"}} {
		if out, err := exec.Command("ip", argv...).CombinedOutput(); err != nil {
			t.Fatalf("ip %q: %v: %s", argv, err, out)
		}
	}

	t.Cleanup(func() { _ = exec.Command("ip", "netns", "del", name).Run() })
	dir := t.TempDir()
	k, err := overlay.Open(t.Context(), overlay.Config{
		StateDir: filepath.Join(dir, "state"),
		NetnsDir: filepath.Join(dir, "netns"),
		NetNS:    "/run/netns/" + name,
		Log:      fx.engine.cfg.Log,
	})
	if err != nil {
		t.Fatal(err)
	}

	saved := fx.engine.cfg.Sandboxes
	fx.engine.cfg.Sandboxes = k
	t.Cleanup(func() {
		fx.engine.cfg.Sandboxes = saved
		if err := k.Down(context.Background()); err != nil {
			t.Error(err)
		}

		_ = k.Close()
	})
}

// On a real network, containers resolve and reach each other by name.
func TestHostNetworks(t *testing.T) {
	fx := sharedFixture(t)
	fx.useRealNetwork(t)
	ctx := t.Context()
	for _, n := range []string{"front", "back"} {
		if _, err := fx.engine.CreateNetwork(ctx, network.CreateRequest{Name: n}); err != nil {
			t.Fatal(err)
		}
	}

	start := func(name, mode string, on map[string]*network.EndpointSettings, cmd string) string {
		t.Helper()
		id := fx.create(t, engine.Spec{
			Name:       name,
			Config:     &container.Config{Cmd: []string{"sh", "-c", cmd}},
			HostConfig: &container.HostConfig{NetworkMode: container.NetworkMode(mode)},
			Networks:   on,
		})
		if err := fx.engine.Start(ctx, id); err != nil {
			t.Fatal(err)
		}

		return id
	}
	const serve = "mkdir -p /tmp/www && hostname > /tmp/www/index.html && exec httpd -f -p 80 -h /tmp/www"
	web := start("web", "front", map[string]*network.EndpointSettings{"front": {Aliases: []string{"www"}}}, serve)
	start("db", "back", nil, serve)
	execIn := func(name, cmd string) string {
		t.Helper()
		out, code := fx.exec(t, name, container.ExecCreateRequest{Cmd: []string{"sh", "-c", cmd}},
			engine.ExecStart{}, nil)
		return strings.TrimSpace(fmt.Sprintf("%d %s", code, out))
	}

	client := start("client", "front", nil, "exec sleep 1000")
	expect := func(what, got, want string) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %q; want %q", what, got, want)
		}
	}

	eventually := func(what, cmd, want string) {
		t.Helper()
		got := ""
		if !poll(time.Minute, func() bool { got = execIn("client", cmd); return got == want }) {
			t.Errorf("%s: %q; want %q", what, got, want)
		}
	}

	fetch := func(name string) string { // Debian's static busybox has a wget that crashes
		return fmt.Sprintf(`printf 'GET / HTTP/1.0\r\n\r\n' | nc -w 2 %s 80 2>/dev/null | tail -n 1`, name)
	}

	for _, name := range []string{"web", "www", "WEB", "web.front", web[:12]} {
		eventually("by "+name, fetch(name), "0 "+web[:12])
	}

	expect("ping", execIn("client", "ping -c 1 -W 2 www > /dev/null && echo fine"), "0 fine")
	expect("resolv.conf", execIn("client",
		"grep -c 'nameserver 127.0.0.11' /etc/resolv.conf; grep -c ndots:0 /etc/resolv.conf"), "0 1\n1")
	expect("db is on another network", execIn("client", fetch("db")), "0")
	if err := fx.engine.Connect(ctx, "back", "client", nil); err != nil {
		t.Fatal(err)
	}

	eventually("connected", fetch("db")+" | wc -c", "0 13")
	expect("interfaces", execIn("client", "ls /sys/class/net"), "0 eth0\neth1\nlo")
	i, err := fx.engine.Inspect(ctx, client)
	if err != nil {
		t.Fatal(err)
	}

	for _, n := range []string{"front", "back"} {
		e := i.NetworkSettings.Networks[n]
		expect("/etc/hosts", execIn("client", "grep -c '"+e.IPAddress.String()+"' /etc/hosts"), "0 1")
		if !slices.Equal(e.DNSNames, []string{"client", client[:12]}) {
			t.Errorf("names on %s: %q", n, e.DNSNames)
		}
	}

	if err := fx.engine.Rename(ctx, "web", "shop"); err != nil {
		t.Fatal(err)
	}

	expect("renamed", execIn("client", fetch("shop")), "0 "+web[:12])
	if err := fx.engine.Disconnect(ctx, "front", "client", false); err != nil {
		t.Fatal(err)
	}

	expect("disconnected", execIn("client", fetch("shop")), "0")
	expect("the other network stays", execIn("client", fetch("db")+" | wc -c"), "0 13")
	if err := fx.engine.Restart(ctx, "client", engine.StopOptions{Signal: "KILL"}); err != nil {
		t.Fatal(err)
	}

	eventually("after a restart", fetch("db")+" | wc -c", "0 13")
	expect("one interface", execIn("client", "ls /sys/class/net"), "0 eth0\nlo")

	// Fixed IP and MAC addresses.
	fixed := netip.MustParseAddr("172.19.0.99")
	if i, err := fx.engine.cfg.Sandboxes.FindNetwork("back"); err == nil {
		fixed = netip.AddrFrom4([4]byte{172, i.IPAM.Config[0].Subnet.Addr().As4()[1], 0, 99})
	}

	start("fixed", "back", map[string]*network.EndpointSettings{"back": {
		IPAMConfig: &network.EndpointIPAMConfig{IPv4Address: fixed},
		MacAddress: network.HardwareAddr(net.HardwareAddr{2, 0, 0, 0, 0, 7}),
	}}, "exec sleep 1000")
	expect("address", execIn("fixed", "ip -o addr show eth0 | grep -c '"+fixed.String()+
		"/16'; cat /sys/class/net/eth0/address"), "0 1\n02:00:00:00:00:07")
	// Links on the default bridge, which has no DNS server.
	start("store", "bridge", nil, serve)
	app := fx.create(t, engine.Spec{
		Name:       "app",
		Config:     &container.Config{Cmd: []string{"sleep", "1000"}},
		HostConfig: &container.HostConfig{NetworkMode: "bridge", Links: []string{"store:db"}},
	})

	if err := fx.engine.Start(ctx, app); err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"db", "store"} {
		got := ""
		if !poll(time.Minute, func() bool { got = execIn("app", fetch(name)+" | wc -c"); return got == "0 13" }) {
			t.Errorf("linked as %s: %q; /etc/hosts: %s", name, got, execIn("app", "cat /etc/hosts"))
		}
	}

	if err := fx.engine.Stop(ctx, "store", engine.StopOptions{Signal: "KILL"}); err != nil {
		t.Fatal(err)
	}

	// Pretend that store had another address.
	if err := os.WriteFile(filepath.Join(fx.engine.cfg.containerDir(app), "hosts"), []byte("192.0.2.1 db\n"), 0o644); err != nil {
		t.Fatal(err)
	}

	if err := fx.engine.Start(ctx, "store"); err != nil {
		t.Fatal(err)
	}

	store, err := fx.engine.Inspect(ctx, "store")
	if err != nil {
		t.Fatal(err)
	}

	expect("linked to one that has started again", execIn("app", "grep -w db /etc/hosts | cut -f1"),
		"0 "+store.NetworkSettings.Networks["bridge"].IPAddress.String())

	expect("by its name",
		execIn("client", "ping -c 1 -W 2 fixed | grep -c "+fixed.String()+": || ping -c 1 -W 2 fixed"), "0 1")
}
