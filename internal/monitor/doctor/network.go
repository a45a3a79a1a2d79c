package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"shoal.dev/shoal/internal/network/overhead"
)

const (
	// dialTimeout limits the TCP probe of one peer.
	dialTimeout = 3 * time.Second
	// udpProbeTimeout is how long to wait for an ICMP port unreachable from a peer.
	udpProbeTimeout = 300 * time.Millisecond
	// minMTU is the smallest MTU that IPv6 allows (RFC 8200) and many programs assume.
	minMTU = 1280
)

func (h *Host) checkPorts(_ context.Context, f *Facts) []Finding {
	var all []Finding
	swarm := fmt.Sprintf("port %d/tcp", f.Port)
	owner, held := h.PortOwner("tcp", netip.IPv4Unspecified(), f.Port)
	switch {
	case !held && f.Member:
		all = append(all, okFinding(swarm, "free: this node is a worker, which needs none")...)
	case !held:
		all = append(all, okFinding(swarm, "free")...)
	case strings.HasPrefix(owner, "process shoald "):
		all = append(all, okFinding(swarm, "held by shoald")...)
	default:
		all = append(all, finding(swarm, Failure, fmt.Sprintf("ss -ltnp 'sport = :%d'", f.Port),
			"held by %s: 'swarm init' and 'swarm join' as a manager need it; or choose another port with --listen-addr",
			cmp.Or(owner, "a process that cannot be seen from here"))...)
	}

	tunnels := fmt.Sprintf("port %d/udp", f.TunnelPort)
	owner, held = h.PortOwner("udp", netip.IPv4Unspecified(), f.TunnelPort)
	switch {
	case !held:
		all = append(all, okFinding(tunnels, "free")...)
	case owner == "":
		// The kernel's VXLAN socket can be shared with other programs, whose tunnels have different VNIs.
		all = append(all, okFinding(tunnels, "held by the kernel, for tunnels")...)
	default:
		all = append(all, finding(tunnels, Failure, fmt.Sprintf("ss -lunp 'sport = :%d'", f.TunnelPort),
			"held by %s: tunnels to other nodes need it; or choose another port with 'swarm init --data-path-port'",
			owner)...)
	}

	return append(all, h.checkCopyPort(f)...)
}

func (h *Host) checkCopyPort(f *Facts) []Finding {
	const check = "copies"
	owner, held := h.PortOwner("tcp", netip.IPv4Unspecified(), f.EncryptedPort)
	if held && owner != "" && !strings.HasPrefix(owner, "process shoald ") {
		return finding(check, Warning, fmt.Sprintf("ss -ltnp 'sport = :%d'", f.EncryptedPort),
			`%d/tcp is held by %s: volumes and images leave this node through the managers, which is slow. `+
				`Free it, or set "encrypted-port" in daemon.json`, f.EncryptedPort, owner)
	}

	return okFinding(check, "of volumes and images: other nodes fetch them on port %d/tcp", f.EncryptedPort)
}

// checkEncryption reports which WireGuard implementation serves encrypted networks, or why none can.
func (h *Host) checkEncryption(_ context.Context, f *Facts) []Finding {
	const check = "encryption"
	options, _ := h.kernelConfig()
	_, inKernel := h.kernelModules()["wireguard"]
	inKernel = inKernel || options["CONFIG_WIREGUARD"] == "y"
	if f.Trial != nil && f.Trial.Step == "" {
		inKernel = f.Trial.WireGuard
	}

	owner, held := h.PortOwner("udp", netip.IPv4Unspecified(), f.EncryptedPort)
	switch {
	case held && owner != "" && !strings.HasPrefix(owner, "process shoal-wireguard "):
		return finding(check, Warning, fmt.Sprintf("ss -lunp 'sport = :%d'", f.EncryptedPort),
			`%d/udp is held by %s: tasks on encrypted networks go to other nodes. `+
				`Free it, or set "encrypted-port" in daemon.json`, f.EncryptedPort, owner)
	case f.EncryptionProblem != "":
		return finding(check, Warning, "modprobe wireguard",
			"tasks on encrypted networks go to other nodes: %s", f.EncryptionProblem)
	case inKernel:
		return okFinding(check, "of encrypted networks: by the kernel's WireGuard, port %d/udp", f.EncryptedPort)
	}

	return okFinding(check, "of encrypted networks: by WireGuard in user space, port %d/udp, "+
		"which is far slower than the kernel's; this kernel has none", f.EncryptedPort)
}

func (h *Host) checkForwarding(_ context.Context, f *Facts) []Finding {
	const name = "net.ipv4.ip_forward"
	const remedy = "sysctl -w net.ipv4.ip_forward=1"

	switch v, ok := h.readFile("proc/sys/net/ipv4/ip_forward"); {
	case v == "1":
		return okFinding("ip_forward", "%s is 1", name)
	case ok && !f.Running:
		return okFinding("ip_forward", "%s is %s; shoald turns it on", name, v)
	case ok:
		return finding("ip_forward", Failure, remedy, "%s is %s, though shoald turns it on: "+
			"containers reach nothing, and nothing reaches them. Something turns it off again", name, v)
	default:
		return finding("ip_forward", Failure, remedy, "%s cannot be read", name)
	}

}

// Usage thresholds for the conntrack table. Above the second, a burst of connections overflows it.
const (
	conntrackWarnPercent = 75
	conntrackFailPercent = 95
)

func (h *Host) checkConntrack(context.Context, *Facts) []Finding {
	const check = "conntrack"
	readInt := func(name string) int {
		text, _ := h.readFile("proc/sys/net/netfilter/" + name)
		n, _ := strconv.Atoi(text)
		return n
	}

	count, limit := readInt("nf_conntrack_count"), readInt("nf_conntrack_max")
	if limit <= 0 {
		return okFinding(check, "no limit on connections, or none has been tracked yet")
	}

	used := count * 100 / limit
	level := OK
	switch {
	case used >= conntrackFailPercent:
		level = Failure
	case used >= conntrackWarnPercent:
		level = Warning
	default:
		return okFinding(check, "%d of %d connections", count, limit)
	}

	return finding(check, level, fmt.Sprintf("sysctl -w net.netfilter.nf_conntrack_max=%d", 2*limit),
		"%d of %d connections, %d %%: when all are used, new ones are dropped", count, limit, used)
}

// uplink returns the interface of the IPv4 default route, or "" if there is none.
func (h *Host) uplink() string {
	text, ok := h.readFile("proc/thread-self/net/route")
	if !ok {
		text, _ = h.readFile("proc/net/route")
	}

	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) > 7 && f[1] == "00000000" && f[7] == "00000000" {
			return f[0]
		}
	}

	return ""
}

// uplink6 returns the interface of the IPv6 default route, or "". For the file's format, see rt6_info_route in
// Linux's net/ipv6/route.c.
func (h *Host) uplink6() string {
	text, ok := h.readFile("proc/thread-self/net/ipv6_route")
	if !ok {
		text, _ = h.readFile("proc/net/ipv6_route")
	}

	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) == 10 && strings.Trim(f[0], "0") == "" && f[1] == "00" && f[9] != "lo" {
			return f[9]
		}
	}

	return ""
}

// checkMTU checks the MTU of the interface that carries the tunnels or, without tunnels, of the default route.
func (h *Host) checkMTU(_ context.Context, f *Facts) []Finding {
	const check = "MTU"
	from := f.TunnelAddr
	name := ""
	if from.IsValid() {
		name = h.InterfaceWithAddr(from) // "" behind NAT
	}

	if name == "" {
		name = h.uplink()
	}

	if name == "" {
		name = h.uplink6()
		if !from.IsValid() {
			from = netip.IPv6Unspecified()
		}
	}

	if name == "" {
		return okFinding(check, "there is no default route whose interface would carry tunnels")
	}

	underlay, err := h.MTU(name)
	if err != nil {
		return finding(check, Warning, "ip link show "+name, "the MTU of %s cannot be read: %s", name, err)
	}

	plain := underlay - overhead.Of(from, false)
	encrypted := underlay - overhead.Of(from, true)
	if underlay < minMTU {
		return finding(check, Warning, fmt.Sprintf("ip link set %s mtu %d", name, minMTU),
			"%s has %d bytes, and other nodes adapt to no fewer than %d", name, underlay, minMTU)
	}

	// A stopped daemon leaves its device behind, and nothing then says which interface carries the tunnels.
	if tunnel, err := h.MTU("shoal-vx"); err == nil && f.TunnelAddr.IsValid() && tunnel > max(plain, minMTU) {
		return finding(check, Failure, fmt.Sprintf("ip link set shoal-vx mtu %d", max(plain, minMTU)),
			"%s has %d bytes and leaves %d for tunnels, but shoal-vx has %d: large packets are lost",
			name, underlay, plain, tunnel)
	}

	lost := ""
	if encrypted < minMTU {
		lost = fmt.Sprintf("; below %d they cannot have IPv6, though published ports do", minMTU)
	}

	return okFinding(check, "%s has %d bytes, which leaves %d for overlay networks, and %d for encrypted ones%s",
		name, underlay, plain, encrypted, lost)
}

// checkPeers probes the other nodes in parallel.
func (h *Host) checkPeers(ctx context.Context, f *Facts) []Finding {
	found := make([][]Finding, len(f.Peers))
	var wg sync.WaitGroup
	for i, p := range f.Peers {
		wg.Go(func() { found[i] = h.checkPeer(ctx, p, f) })
	}
	wg.Wait()

	return slices.Concat(found...)
}

func (h *Host) checkPeer(ctx context.Context, peer string, f *Facts) []Finding {
	host, port, err := net.SplitHostPort(peer)
	if err != nil {
		host, port = peer, strconv.Itoa(int(f.Port))
	}

	check := "peer " + host
	ctx, cancel := context.WithTimeout(ctx, dialTimeout+udpProbeTimeout)
	defer cancel()

	began := time.Now()
	c, err := h.Dial(ctx, "tcp", net.JoinHostPort(host, port))
	if err != nil {
		reason := err.Error()
		remedy := "ping -c 3 " + host
		switch {
		case errors.Is(err, syscall.ECONNREFUSED):
			reason = "refused: no manager listens there"
			remedy = fmt.Sprintf("ssh %s shoal doctor", host)
		case isTimeout(err):
			reason = "no answer: a firewall drops the packets, or the host is down"
		}

		return finding(check, Failure, remedy, "%s/tcp: %s", port, reason)
	}

	took := time.Since(began).Round(100 * time.Microsecond)
	_ = c.Close()
	if f.Member { // the check of tunnels covers UDP
		return okFinding(check, "%s/tcp: connected within %s", port, took)
	}

	tunnels := strconv.Itoa(int(f.TunnelPort))
	if h.udpRefused(ctx, net.JoinHostPort(host, tunnels)) {
		return finding(check, Warning, fmt.Sprintf("ssh %s shoal doctor", host),
			"%s/tcp: connected within %s; %s/udp: refused: a firewall rejects it, or the node is in no swarm",
			port, took, tunnels)
	}

	return okFinding(check, "%s/tcp: connected within %s; %s/udp: not refused", port, took, tunnels)
}

// udpRefused reports whether the host at addr rejects UDP packets to that port. The probe is a VXLAN header without
// the valid-VNI flag, which every receiver drops.
func (h *Host) udpRefused(ctx context.Context, addr string) bool {
	c, err := h.Dial(ctx, "udp", addr)
	if err != nil {
		return false
	}
	defer c.Close()

	if _, err := c.Write(make([]byte, 8)); err != nil {
		return false
	}
	if err := c.SetReadDeadline(time.Now().Add(udpProbeTimeout)); err != nil {
		return false
	}

	_, err = c.Read(make([]byte, 1))
	return errors.Is(err, syscall.ECONNREFUSED)
}

func isTimeout(err error) bool {
	var n net.Error
	return errors.As(err, &n) && n.Timeout()
}
