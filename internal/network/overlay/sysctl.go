package overlay

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// setSysctl sets a sysctl in the calling thread's namespace and reports whether its value changed. name is a path
// relative to /proc/sys.
func setSysctl(name, value string) (bool, error) {
	path := filepath.Join("/proc/sys", name)
	old, err := os.ReadFile(path)
	if err != nil {
		return false, err
	}
	if strings.TrimSpace(string(old)) == value {
		return false, nil
	}

	return true, os.WriteFile(path, []byte(value), 0o644)
}

// ensureIPv6Forwarding enables IPv6 forwarding. A forwarding host ignores router advertisements unless accept_ra is
// 2, so interfaces that accept them are switched to 2 first. Otherwise the host could lose its default route.
func (k *Kernel) ensureIPv6Forwarding() error {
	all := forwardingSwitches[network.IPv6]
	return k.host.Do(func() error {
		forwarding, err := os.ReadFile(filepath.Join("/proc/sys", all))
		if errors.Is(err, fs.ErrNotExist) {
			return errdefs.ErrNotImplemented.WithMessage(
				"a network needs IPv6, but the kernel of this host has none: " +
					"remove the network, or boot without ipv6.disable=1")
		}
		if err != nil || string(forwarding) != "0\n" {
			return err
		}

		k.noteForwarding(network.IPv6)
		acceptRAFiles, err := filepath.Glob("/proc/sys/net/ipv6/conf/*/accept_ra")
		if err != nil {
			return err
		}

		for _, file := range acceptRAFiles {
			if v, err := os.ReadFile(file); err == nil && string(v) == "1\n" {
				if err := os.WriteFile(file, []byte("2"), 0o644); err != nil {
					return err
				}
			}
		}

		if _, err := setSysctl(all, "1"); err != nil {
			return fmt.Errorf("containers need the host to forward IPv6 packets: %w", err)
		}

		k.recordChange("net.ipv6.conf.all.forwarding")
		k.cfg.Log.Info(
			"net.ipv6.conf.all.forwarding was 0 and is now 1: containers need the host to forward their packets")
		return nil
	})
}

// ipv6Sysctls holds the names and values that enable IPv6 on an interface, in the order of writing; %s stands for
// conf/IFNAME. The interface ignores router advertisements. It also skips duplicate address detection, which would
// block neighbor discovery for a second.
var ipv6Sysctls = [][2]string{
	{"ipv6/%s/accept_ra", "0"},
	{"ipv6/%s/accept_dad", "0"},
	{"ipv6/%s/addr_gen_mode", "0"},
	{"ipv6/%s/disable_ipv6", "0"},
}

// meshIPv6Sysctls are for interfaces that need IPv6 only for the routing mesh. They generate no link-local address.
var meshIPv6Sysctls = [][2]string{
	{"ipv6/%s/accept_ra", "0"},
	{"ipv6/%s/accept_dad", "0"},
	{"ipv6/%s/addr_gen_mode", "1"},
	{"ipv6/%s/disable_ipv6", "0"},
}

// ensureSysctls configures one of our host interfaces to route replies to 127.0.0.1 and to allow asymmetric paths,
// and turns its IPv6 on or off.
func (k *Kernel) ensureSysctls(dev string, ipv6 bool) error {
	return k.host.Do(func() error {
		// The kernel uses the larger rp_filter of "all" and the interface. Loose mode (2) requires some route to the
		// source. Off (0) is better where "all" permits it, because this node may have no route to a client that came
		// through another node.
		rpFilter := "2"
		if all, err := os.ReadFile("/proc/sys/net/ipv4/conf/all/rp_filter"); err == nil && string(all) == "0\n" {
			rpFilter = "0"
		}

		settings := [][2]string{
			{"ipv4/%s/route_localnet", "1"},
			{"ipv4/%s/rp_filter", rpFilter},
			{"ipv4/%s/send_redirects", "0"},
		}
		if ipv6 {
			extra := ipv6Sysctls
			if dev == k.cfg.BridgeName || dev == k.cfg.TunnelName { // the bridge uses linkLocalGateway instead
				extra = meshIPv6Sysctls
			}

			settings = append(settings, extra...)
		} else {
			settings = append(settings, [2]string{"ipv6/%s/disable_ipv6", "1"})
		}

		for _, s := range settings {
			name := fmt.Sprintf("net/"+s[0], "conf/"+dev)
			changed, err := setSysctl(name, s[1])
			if errors.Is(err, fs.ErrNotExist) { // a kernel without IPv6
				continue
			}
			if err != nil {
				return err
			}

			if changed {
				k.recordChange("%s", name)
			}
		}

		return nil
	})
}

// setIPv6Sysctls applies settings to an interface in a sandbox.
func setIPv6Sysctls(ns *netns.Namespace, name string, settings [][2]string) error {
	return ns.Do(func() error {
		for _, s := range settings {
			if _, err := setSysctl(fmt.Sprintf("net/"+s[0], "conf/"+name), s[1]); err != nil {
				return fmt.Errorf("IPv6 of %s: %w", name, err)
			}
		}
		return nil
	})
}
