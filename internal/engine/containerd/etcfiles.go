package containerd

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine/ledger"
)

// writeEtcFiles writes the container's /etc/hostname, /etc/hosts and /etc/resolv.conf.
func (e *Engine) writeEtcFiles(c *ledger.Container) error {
	resolv, err := readHostResolvConf("/etc/resolv.conf", "/run/systemd/resolve/resolv.conf")
	if err != nil {
		return err
	}

	hosts, err := e.renderHosts(c, e.ledger.LinkedHosts(c))
	if err != nil {
		return err
	}

	for name, text := range map[string][]byte{
		"hostname":    []byte(c.Config.Hostname + "\n"),
		"hosts":       hosts,
		"resolv.conf": renderResolvConf(c, resolv),
	} {
		// Write in place. After a rename, a running container's bind mount would still show the old file.
		if err := os.WriteFile(filepath.Join(c.Dir, name), text, 0o644); err != nil {
			return err
		}
	}

	return nil
}

// readHostResolvConf reads the host's resolv.conf at path. If that lists only the systemd-resolved stub, which
// containers cannot reach, it returns the file at systemdPath instead, which lists the upstream servers.
func readHostResolvConf(path, systemdPath string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if err != nil && !os.IsNotExist(err) {
		return nil, err
	}

	var servers []string
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == "nameserver" {
			servers = append(servers, f[1])
		}
	}

	if slices.Equal(servers, []string{"127.0.0.53"}) {
		if upstream, err := os.ReadFile(systemdPath); err == nil {
			return upstream, nil
		}
	}

	return text, nil
}

// updateLinkedHosts rewrites /etc/hosts in the containers that have a --link to container id, which has just started.
func (e *Engine) updateLinkedHosts(ctx context.Context, id string) {
	for _, c := range e.ledger.LinkedTo(id) {
		c, unlock, err := e.ledger.Lock(ctx, c.ID)
		if err != nil {
			continue // removed meanwhile
		}

		if c.Running() {
			if err := e.writeEtcFiles(c); err != nil {
				e.cfg.Log.Warn("cannot update /etc/hosts with the new address of a linked container",
					"container", c.ID, "error", err)
			}
		}

		unlock()
	}
}

// hostGateways returns the addresses that "host-gateway" stands for in c.
func (e *Engine) hostGateways(c *ledger.Container) []netip.Addr {
	if len(e.cfg.HostGateways) == 0 {
		if gw := c.State.Sandbox.Gateway(); gw != nil {
			return []netip.Addr{gw.Gateway}
		}
		if gw := c.State.Sandbox.Gateway6(); gw != nil {
			return []netip.Addr{gw.Gateway6}
		}
	}

	return ledger.HostGateways(e.cfg.HostGateways, e.cfg.Sandboxes)
}

// renderHosts returns a container's /etc/hosts. linked holds the names of linked containers by address.
func (e *Engine) renderHosts(c *ledger.Container, linked map[netip.Addr][]string) ([]byte, error) {
	var b bytes.Buffer
	if c.HostConfig.NetworkMode.IsHost() {
		hostFile, err := os.ReadFile("/etc/hosts")
		if err != nil && !os.IsNotExist(err) {
			return nil, err
		}

		b.Write(hostFile)
	} else {
		b.WriteString("127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\nfe00::\tip6-localnet\n" +
			"ff00::\tip6-mcastprefix\nff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n")
	}

	for _, h := range c.HostConfig.ExtraHosts {
		name, ip, ok := strings.Cut(h, ":")
		if ok && ip == ledger.HostGatewayName {
			gateways := e.hostGateways(c)
			for _, addr := range gateways {
				fmt.Fprintf(&b, "%s\t%s\n", addr, name)
			}
			if len(gateways) > 0 {
				continue
			}
		}

		if _, err := netip.ParseAddr(strings.Trim(ip, "[]")); !ok || err != nil {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid IP address in add-host: %q", ip)
		}

		fmt.Fprintf(&b, "%s\t%s\n", strings.Trim(ip, "[]"), name)
	}

	names := c.Config.Hostname
	if c.Config.Domainname != "" {
		names = c.Config.Hostname + "." + c.Config.Domainname + " " + names
	}
	for _, addr := range hostnameAddrs(c) {
		fmt.Fprintf(&b, "%s\t%s\n", addr, names)
	}

	for _, addr := range slices.SortedFunc(maps.Keys(linked), netip.Addr.Compare) {
		fmt.Fprintf(&b, "%s\t%s\n", addr, strings.Join(linked[addr], " "))
	}

	return b.Bytes(), nil
}

// hostnameAddrs returns what the container's own name stands for: the addresses at which others reach it.
func hostnameAddrs(c *ledger.Container) (addrs []netip.Addr) {
	sandbox := c.State.Sandbox
	for _, e := range sandbox.Endpoints {
		switch {
		case e.IsIsolated && len(sandbox.Endpoints) > 1:
		case e.IsIsolated && c.Ingress.IsValid() && len(sandbox.Ports) == 0:
			addrs = append(addrs, c.Ingress)
		default:
			addrs = append(addrs, e.Addr, e.Addr6)
		}
	}

	return slices.DeleteFunc(addrs, func(a netip.Addr) bool { return !a.IsValid() })
}

// embeddedDNSAddr is the address of the DNS server inside a sandbox; see [engine.Sandbox.Names].
const embeddedDNSAddr = "127.0.0.11"

// renderResolvConf returns the host's resolv.conf with the container's DNS settings applied. It drops loopback
// servers unless the container uses the host's network. If there is an embedded DNS server, only that is listed; it
// forwards to the others.
func renderResolvConf(c *ledger.Container, host []byte) []byte {
	h := c.HostConfig
	embeddedDNS := c.State.Sandbox.Names
	var b bytes.Buffer
	if embeddedDNS {
		b.WriteString("nameserver " + embeddedDNSAddr + "\n")
	}

	hasNdots := slices.ContainsFunc(h.DNSOptions, isNdots)
	for line := range strings.Lines(string(host)) {
		f := strings.Fields(line)
		if len(f) < 2 {
			continue
		}

		switch f[0] {
		case "nameserver":
			ip, err := netip.ParseAddr(f[1])
			if embeddedDNS || len(h.DNS) > 0 || err != nil || ip.IsLoopback() && !h.NetworkMode.IsHost() {
				continue
			}
		case "search", "domain":
			if len(h.DNSSearch) > 0 {
				continue
			}
		case "options":
			if len(h.DNSOptions) > 0 {
				continue
			}

			hasNdots = hasNdots || slices.ContainsFunc(f[1:], isNdots)
		default:
			continue
		}

		b.WriteString(strings.Join(f, " ") + "\n")
	}

	for _, ip := range h.DNS {
		if !embeddedDNS {
			fmt.Fprintf(&b, "nameserver %s\n", ip)
		}
	}

	if len(h.DNSSearch) > 0 && h.DNSSearch[0] != "." {
		fmt.Fprintf(&b, "search %s\n", strings.Join(h.DNSSearch, " "))
	}

	if len(h.DNSOptions) > 0 {
		fmt.Fprintf(&b, "options %s\n", strings.Join(h.DNSOptions, " "))
	}

	if embeddedDNS && !hasNdots { // container names have no dots
		b.WriteString("options ndots:0\n")
	}

	return b.Bytes()
}

func isNdots(option string) bool { return strings.HasPrefix(option, "ndots:") }
