package overlay

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/balance"
	"shoal.dev/shoal/internal/network/dnsprocess"
	"shoal.dev/shoal/internal/network/local"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/wireguard"
)

// generatedNames matches, by type, the names that we give to host interfaces. They identify ours if the saved state is
// lost.
var generatedNames = map[string]*regexp.Regexp{
	"veth":   bridgePortName,
	"bridge": regexp.MustCompile(`^shoal-[0-9a-f]{9}$`),
}

// ownFiles matches what we keep in NetnsDir: the namespaces of sandboxes, segments and WireGuard, and notes on
// forwarding. With an exec-root of /run or of Docker's, the directory also holds the namespaces of others.
var ownFiles = regexp.MustCompile(`^([0-9a-f]{64}|(net-)?[0-9a-z]{25}|encrypted|forwarding-\d+\.json)$`)

// Dismantle removes from the kernel all that a [Kernel] with this configuration has put there, as a reboot would, and
// keeps the saved state. No Kernel may be open, and the containers must have ended. It returns a sentence for each
// setting that it leaves as it is.
//
// It does not go through [Open], which sets the host up first, and so fails wherever the daemon does.
func Dismantle(ctx context.Context, cfg Config) (kept []string, err error) {
	setDefaults(&cfg)
	k := &Kernel{cfg: cfg}
	defer k.Close()

	if err := k.openHost(unix.NETLINK_ROUTE); err != nil {
		return nil, err
	}

	if err := dnsprocess.Stop(dnsSocket(cfg)); err != nil {
		return nil, err
	}

	// The interfaces go first, with their routes: without the rules they would expose the host's loopback addresses.
	if err := k.removeOwnLinks(); err != nil {
		return nil, err
	}
	if err := k.removeOwnRoutingRules(); err != nil {
		return nil, err
	}
	if err := k.removeTables(ctx); err != nil {
		return nil, err
	}

	for _, f := range k.families() {
		err := k.host.Do(func() error {
			reason, err := k.restoreForwarding(f)
			if reason != "" {
				kept = append(kept, reason)
			}
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("turn off forwarding: %w", err)
		}
	}

	return kept, k.removeNamespaces()
}

func (k *Kernel) removeOwnLinks() error {
	links, err := k.nl.LinkList()
	if err != nil {
		return fmt.Errorf("list interfaces: %w", err)
	}

	saved := k.readSavedNetworks()
	for _, l := range links {
		if !k.ownsLink(l, saved) {
			continue
		}
		if err := k.nl.LinkDel(l); err != nil && !errors.Is(err, unix.ENODEV) { // a veth ends with its namespace
			return fmt.Errorf("remove interface %s: %w", l.Attrs().Name, err)
		}
	}

	return nil
}

// readSavedNetworks returns the networks whose files are readable.
func (k *Kernel) readSavedNetworks() []local.Network {
	dir := (&sandboxSet{cfg: k.cfg}).networksDir()
	files, _ := os.ReadDir(dir) // it may be gone

	var all []local.Network
	for _, f := range files {
		var n local.Network
		if networkFormat.Read(filepath.Join(dir, f.Name()), &n) == nil {
			all = append(all, n)
		}
	}

	return all
}

// ownsLink reports whether we have created a host interface. The start of its name is no proof.
func (k *Kernel) ownsLink(l netlink.Link, saved []local.Network) bool {
	name, kind := l.Attrs().Name, l.Type()
	if name == k.cfg.BridgeName && kind == "bridge" || name == k.cfg.TunnelName && kind == "vxlan" {
		return true
	}
	if pattern := generatedNames[kind]; pattern != nil && pattern.MatchString(name) {
		return true
	}

	return slices.ContainsFunc(saved, func(n local.Network) bool {
		switch {
		case n.IsOverlay(): // a crash has kept its tunnel from being moved into the segment
			return kind == "vxlan" && name == n.BridgeName()
		case !n.IsBridge():
			return name == n.Parent() && l.Attrs().Alias == createdByShoal
		}

		// A user has chosen the name, and another program may have taken it while no daemon ran.
		gateway := cmp.Or(n.Gateway(network.IPv4), n.Gateway(network.IPv6))
		return kind == "bridge" && name == n.BridgeName() && gateway.IsValid() &&
			bytes.Equal(l.Attrs().HardwareAddr, network.MAC(gateway))
	})
}

func (k *Kernel) removeOwnRoutingRules() error {
	for _, f := range k.families() {
		rules, err := k.listReplyRules(f)
		if err != nil {
			return err
		}

		for _, r := range rules {
			if err := k.nl.RuleDel(&r); err != nil {
				return fmt.Errorf("remove rule %v: %w", r, err)
			}
		}
	}

	return nil
}

// removeTables removes our nftables tables. A kernel without nftables has none.
func (k *Kernel) removeTables(ctx context.Context) (err error) {
	k.rules, err = balance.Open(balance.Config{NetNS: k.host, Netlink: k.nl, Log: k.cfg.Log})
	if err == nil {
		err = k.rules.Remove(ctx)
	}

	if errors.Is(err, unix.EPROTONOSUPPORT) || errors.Is(err, unix.EOPNOTSUPP) {
		return nil
	}
	return err
}

// removeNamespaces removes our files in NetnsDir, and that if it is then empty. The interfaces in the namespaces end
// with them.
func (k *Kernel) removeNamespaces() error {
	link := wireguard.Link{Name: wireguard.NameFor(k.cfg.NetnsDir)}
	link.RemoveSocket()

	entries, err := os.ReadDir(k.cfg.NetnsDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	for _, e := range entries {
		if ownFiles.MatchString(e.Name()) {
			err = errors.Join(err, netns.Remove(filepath.Join(k.cfg.NetnsDir, e.Name())))
		}
	}

	_ = os.Remove(k.cfg.NetnsDir) // it may hold those of others
	return err
}
