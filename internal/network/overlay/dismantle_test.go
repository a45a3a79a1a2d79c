package overlay

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/network"
)

func TestDismantleSparesOthers(t *testing.T) {
	l := newLab(t, 1)
	h := l.hosts[0]
	named := func(name string) apinetwork.CreateRequest {
		return apinetwork.CreateRequest{Name: name, Options: map[string]string{"com.docker.network.bridge.name": name}}
	}

	l.createNetwork(h, named("ours"))
	l.createNetwork(h, named("taken"))
	l.createNetwork(h, apinetwork.CreateRequest{Name: "plain"})
	l.runOn(h, "a", onNetworks("plain", "ours"))
	l.must(h.kernel.Close())

	h.runCommands(l,
		"ip link delete taken", "ip link add taken type bridge", "ip link add shoal-office type bridge",
		"ip rule add from 192.0.2.1 table 200", "nft add table inet shoal_firewall")

	for range 2 {
		_, err := Dismantle(t.Context(), h.cfg)
		l.must(err)
	}

	got := l.sh(h.Namespace, "sh", "-c", "ip -brief link; ip rule; nft list tables")
	for _, want := range []string{"taken", "shoal-office", "lookup 200", "shoal_firewall"} {
		if !strings.Contains(got, want) {
			t.Errorf("%s is gone:\n%s", want, got)
		}
	}
	if strings.Count(got, "shoal") != 2 || strings.Contains(got, "ours") {
		t.Errorf("some of ours is left:\n%s", got)
	}

	h.runCommands(l, "ip link delete taken")
	l.open(h)
	if _, err := h.kernel.FindNetwork("ours"); err != nil {
		t.Errorf("the saved networks did not survive: %v", err)
	}
}

func TestDismantleSparesOthersNamespaces(t *testing.T) {
	k := &Kernel{cfg: Config{NetnsDir: t.TempDir()}}
	task := strings.Repeat("t", 25)
	others := []string{"0123456789ab", "1-abcdefghij", "ingress_sbox", "net-office"}
	notes := filepath.Base(k.forwardingFile(network.IPv6))
	ours := []string{strings.Repeat("c", 64), task, "net-" + task, "encrypted", notes}
	for _, name := range slices.Concat(others, ours) {
		if err := os.WriteFile(filepath.Join(k.cfg.NetnsDir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	err := k.removeNamespaces()
	if left, _ := fs.Glob(os.DirFS(k.cfg.NetnsDir), "*"); err != nil || !slices.Equal(left, others) {
		t.Errorf("got %q and %v, want %q", left, err, others)
	}
}

func TestForwardingStaysForOthers(t *testing.T) {
	for command, want := range map[string]string{
		"true":                            "0",
		"ip link add docker0 type bridge": "1",
		"ip link add vpn0 type veth":      "1",
	} {
		t.Run(command, func(t *testing.T) {
			if findEnablingConfig(sysctlConfigs, "net/ipv4/ip_forward") != "" {
				t.Skip("this machine's own configuration asks for forwarding")
			}

			l := newLab(t, 1)
			h := l.hosts[0]
			l.sh(h.Namespace, "sh", "-c", "echo 0 >/proc/sys/net/ipv4/ip_forward")
			l.must(h.kernel.repair(t.Context()))
			l.must(h.kernel.Close())
			h.runCommands(l, command)

			kept, err := Dismantle(t.Context(), h.cfg)
			l.must(err)
			got := strings.TrimSpace(l.sh(h.Namespace, "cat", "/proc/sys/net/ipv4/ip_forward"))
			if got != want || (len(kept) > 0) != (want == "1") {
				t.Errorf("got ip_forward=%s and %q, want %s", got, kept, want)
			}

			l.open(h)
		})
	}
}

func TestFindEnablingConfig(t *testing.T) {
	file := filepath.Join(t.TempDir(), "99.conf")
	for content, want := range map[string]bool{
		"# a router\nnet.ipv4.ip_forward = 1\n": true,
		"-net/ipv4/ip_forward=1":                true,
		"#net.ipv4.ip_forward=1\n":              false,
		"net.ipv4.ip_forward=0\n":               false,
		"net.ipv4.ip_forward_use_pmtu=1\n":      false,
	} {
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := findEnablingConfig([]string{file}, "net/ipv4/ip_forward") != ""; got != want {
			t.Errorf("%q: got %v, want %v", content, got, want)
		}
	}
}
