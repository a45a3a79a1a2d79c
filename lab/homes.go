package lab

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
)

// A home is a private network behind a router, which gives each flow a random port and lets no stranger in. Every home
// is 192.168.1.0/24, and its hosts count from 192.168.1.10.
const (
	homeGateway   = "192.168.1.1"
	firstHomeHost = 10
	maxHomes      = 9
	// firstRouter plus a home's number is the last byte of its router's address, until [Lab.Redial].
	firstRouter = maxNodes
	// firstSSHPort plus a host's number is the port that its router forwards to its sshd.
	firstSSHPort = 2200
)

const routerRules = `table ip router {
	chain out { type nat hook postrouting priority 100; oifname eth0 masquerade fully-random; }
	chain ssh { type nat hook prerouting priority -100; }
	chain in { type filter hook input priority 0; iifname eth0 ct state new drop; }
	chain through { type filter hook forward priority 0; ct status dnat accept; iifname eth0 ct state new drop; }
}`

// RouterNamespace returns the namespace of a home's router. Its eth0 is outside, and its lan inside.
func RouterNamespace(home int) string { return fmt.Sprint(namespacePrefix, "home", home) }

func homeBridge(home int) string { return fmt.Sprint("br", home) }

// homeFile returns the path of the file with the number of the host's home and its address there, if it is in one.
func (h Host) homeFile() string { return filepath.Join(h.Dir, "home") }

// createHomes creates the routers, and notes which hosts boot behind them.
func (l *Lab) createHomes(ctx context.Context, homes [][]int) error {
	if len(homes) > maxHomes {
		return fmt.Errorf("a lab has at most %d homes, not %d", maxHomes, len(homes))
	}

	for i, hosts := range homes {
		home, rules := i+1, routerRules
		for j, n := range hosts {
			h, err := l.lookupHost(n)
			if err != nil {
				return err
			}

			addr := fmt.Sprint("192.168.1.", firstHomeHost+j)
			rules += fmt.Sprintf("\nadd rule ip router ssh iifname eth0 tcp dport %d dnat to %s:22", firstSSHPort+n, addr)
			if err := os.WriteFile(h.homeFile(), fmt.Appendln(nil, home, addr), 0o644); err != nil {
				return err
			}
		}

		if err := createRouter(ctx, home, rules); err != nil {
			return err
		}
	}

	return nil
}

func createRouter(ctx context.Context, home int, rules string) error {
	router, lan := RouterNamespace(home), homeBridge(home)
	if err := createHostNetwork(ctx, router, nodeAddr(firstRouter+home).String()); err != nil {
		return err
	}

	err := ip(ctx,
		fmt.Sprintf("-n %s link add %s up type bridge forward_delay 0 mcast_snooping 0", fabricNamespace, lan),
		fmt.Sprintf("-n %s link add lan%d up master %s type veth peer name lan netns %s",
			fabricNamespace, home, lan, router),
		fmt.Sprintf("-n %s addr add %s/%d dev lan", router, homeGateway, subnetBits),
		fmt.Sprintf("-n %s link set lan up", router))
	if err != nil {
		return err
	}
	if err := run(ctx, "ip", "netns", "exec", router, "nft", rules); err != nil {
		return err
	}

	return inNamespace(router, func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0) })
}

// moveHome plugs a host that has just booted into its home, if it has one.
func (h Host) moveHome(ctx context.Context) error {
	data, err := os.ReadFile(h.homeFile())
	if os.IsNotExist(err) {
		return nil
	}
	if err != nil {
		return err
	}

	var home int
	var addr string
	if _, err := fmt.Sscan(string(data), &home, &addr); err != nil {
		return fmt.Errorf("%s: %w", h.homeFile(), err)
	}

	return ip(ctx,
		fmt.Sprintf("-n %s link set %s master %s", fabricNamespace, portName(h.Namespace), homeBridge(home)),
		fmt.Sprintf("-n %s addr flush dev eth0 scope global", h.Namespace),
		fmt.Sprintf("-n %s addr add %s/%d dev eth0", h.Namespace, addr, subnetBits),
		fmt.Sprintf("-n %s route add default via %s", h.Namespace, homeGateway))
}

// Redial gives a home's router another address in the lab's network. It forgets its connections.
func (l *Lab) Redial(ctx context.Context, home int, addr string) error {
	return ip(ctx,
		fmt.Sprintf("-n %s -4 addr flush dev eth0", RouterNamespace(home)),
		fmt.Sprintf("-n %s addr add %s/%d dev eth0", RouterNamespace(home), addr, subnetBits))
}
