// Package wireguard configures the keys and peers of a WireGuard interface. The interface is either the kernel's or
// provided by the userspace program shoal-wireguard. Both are configured the way wg(8) does it.
//
// The package decides which settings must be rewritten. It owns the node's key pairs and the userspace process with
// its socket. Kernel interfaces, addresses and routes belong to package overlay.
package wireguard

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"shoal.dev/shoal/internal/lib/timerslack"
)

const (
	// socketDir holds the control sockets of userspace WireGuard (wg(8)).
	socketDir = "/run/wireguard"
	// keepaliveInterval keeps idle sessions and NAT mappings alive, and makes a dead peer detectable.
	keepaliveInterval = 25 * time.Second
	// sessionTimeout is how long after its last handshake a peer counts as unresponsive (RejectAfterTime in the
	// WireGuard paper). A new peer gets firstHandshakeTimeout, enough for three attempts.
	sessionTimeout        = 3 * time.Minute
	firstHandshakeTimeout = 15 * time.Second
	// requestTimeout bounds one request to the interface, and startTimeout the start of shoal-wireguard.
	requestTimeout    = 5 * time.Second
	startTimeout      = 5 * time.Second
	startPollInterval = 10 * time.Millisecond
	// rekeyTimeout is how long WireGuard waits before it retries a handshake (RekeyTimeout in the paper).
	rekeyTimeout = 5 * time.Second
)

// Settings holds the desired configuration of an interface.
type Settings struct {
	Private wgtypes.Key
	Port    uint16
	Peers   []Peer
}

// Peer is another node.
type Peer struct {
	Public string // its public key, in base64
	// Endpoint is zero for a peer behind NAT, which is answered wherever it has called from.
	Endpoint netip.AddrPort
	// Addrs are its allowed IPs: its own, and those of the nodes to which it relays.
	Addrs []netip.Addr
	// CannotCall means that this host is behind NAT, and so must begin every session.
	CannotCall bool
}

// describe names the peer in a change or an error.
func (p Peer) describe() string {
	if !p.Endpoint.IsValid() {
		return "node behind NAT"
	}
	return "node at " + p.Endpoint.String()
}

// Link is a WireGuard interface. It is not safe for concurrent use.
type Link struct {
	// Name names both the interface and the control socket. It must be unique on the machine.
	Name  string
	peers map[wgtypes.Key]peerState
}

// peerState holds a peer's last configured endpoint, when the peer was added, and when its session was last reset.
type peerState struct {
	endpoint netip.AddrPort
	addedAt  time.Time
	resetAt  time.Time

	cannotCall bool
}

// Apply configures the interface and describes each setting that it changed. Sessions with unchanged peers continue.
// It must run in the interface's namespace.
func (l *Link) Apply(ctx context.Context, want Settings) (changed []string, err error) {
	type result struct {
		changes []string
		reset   map[wgtypes.Key]bool
	}

	known := maps.Clone(l.peers)
	now := time.Now()
	res, err := withClient(ctx, func(c *wgctrl.Client) (result, error) {
		have, err := c.Device(l.Name)
		if err != nil {
			return result{}, err
		}

		change, changes, err := diffConfig(have, want, known, now)
		if err != nil || len(changes) == 0 {
			return result{}, err
		}

		reset := map[wgtypes.Key]bool{}
		for _, p := range change.Peers {
			isRerouted := p.UpdateOnly && p.ReplaceAllowedIPs // its session goes on
			reset[p.PublicKey] = !p.Remove && !isRerouted
		}

		return result{changes, reset}, c.ConfigureDevice(l.Name, *change)
	})
	if err != nil {
		return nil, fmt.Errorf("configure %s: %w", l.Name, err)
	}

	previous := l.peers
	l.peers = map[wgtypes.Key]peerState{}
	for _, p := range want.Peers {
		if key, err := wgtypes.ParseKey(p.Public); err == nil {
			state := peerState{endpoint: p.Endpoint, addedAt: now, cannotCall: p.CannotCall}
			if old, known := previous[key]; known {
				state.addedAt, state.resetAt = old.addedAt, old.resetAt
			}

			if res.reset[key] {
				state.resetAt = now
			}

			l.peers[key] = state
		}
	}

	return res.changes, nil
}

// UnresponsivePeers returns the public keys of peers without a recent handshake. It must run in the interface's
// namespace.
func (l *Link) UnresponsivePeers(ctx context.Context) (keys []string, err error) {
	have, err := withClient(ctx, func(c *wgctrl.Client) (*wgtypes.Device, error) { return c.Device(l.Name) })
	if err != nil {
		return nil, err
	}
	return unresponsivePeers(have, l.peers, time.Now()), nil
}

func unresponsivePeers(have *wgtypes.Device, known map[wgtypes.Key]peerState, now time.Time) (keys []string) {
	for _, p := range have.Peers {
		state, ok := known[p.PublicKey]
		if ok && now.Sub(state.addedAt) > firstHandshakeTimeout && now.Sub(p.LastHandshakeTime) > sessionTimeout {
			keys = append(keys, p.PublicKey.String())
		}
	}
	return keys
}

// withClient calls fn with a WireGuard client, under a timeout, because a stopped process would never respond. fn may
// outlive the call, so it must not share mutable data with the caller.
func withClient[T any](ctx context.Context, fn func(*wgctrl.Client) (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}

	var zero T
	if ctx.Err() != nil {
		return zero, ctx.Err()
	}

	c, err := wgctrl.New() // its sockets stay in this thread's namespace, whichever goroutine uses them
	if err != nil {
		return zero, err
	}

	done := make(chan result, 1)
	go func() {
		v, err := fn(c)
		done <- result{v, errors.Join(err, c.Close())}
	}()

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	select {
	case a := <-done:
		return a.value, a.err
	case <-ctx.Done():
		return zero, fmt.Errorf("no answer: %w", ctx.Err())
	}
}

// diffConfig returns the configuration that turns have into want, and a description of each change. known holds the
// endpoints configured last. A live peer that has roamed, or is behind NAT, keeps its learned endpoint until the
// desired one changes.
func diffConfig(
	have *wgtypes.Device,
	want Settings,
	known map[wgtypes.Key]peerState,
	now time.Time,
) (*wgtypes.Config, []string, error) {
	config := &wgtypes.Config{}
	port := int(want.Port)
	var changes []string
	renewed := have.PrivateKey != want.Private
	if renewed {
		config.PrivateKey = &want.Private
		changes = append(changes, "key of this node")
	}

	if have.ListenPort != port {
		config.ListenPort = &port
		changes = append(changes, fmt.Sprintf("port %d/udp", port))
	}

	wanted := map[wgtypes.Key]bool{}
	for _, p := range want.Peers {
		key, err := wgtypes.ParseKey(p.Public)
		if err != nil {
			return nil, nil, fmt.Errorf("public key of the %s: %w", p.describe(), err)
		}

		wanted[key] = true
		i := slices.IndexFunc(have.Peers, func(h wgtypes.Peer) bool { return h.PublicKey == key })
		whole := p.config(key)
		if i < 0 || !p.isReachedBy(have.Peers[i], known[key], now) {
			changes = append(changes, p.describe())
			config.Peers = append(config.Peers, whole)
			continue
		}

		if !slices.Equal(sortSubnets(have.Peers[i].AllowedIPs), sortSubnets(whole.AllowedIPs)) {
			whole.UpdateOnly, whole.Endpoint = true, nil
			changes = append(changes, p.describe())
			config.Peers = append(config.Peers, whole)
		}

		if renewed {
			// The session ended with the old key. The side that switches last must initiate, or the other retries only
			// after 5 s. Turning keepalives off and on sends a packet at once.
			for _, interval := range []*time.Duration{new(time.Duration), whole.PersistentKeepaliveInterval} {
				config.Peers = append(config.Peers,
					wgtypes.PeerConfig{PublicKey: key, UpdateOnly: true, PersistentKeepaliveInterval: interval})
			}
		}
	}

	for _, h := range have.Peers {
		if !wanted[h.PublicKey] {
			changes = append(changes, "stale peer")
			config.Peers = append(config.Peers, wgtypes.PeerConfig{PublicKey: h.PublicKey, Remove: true})
		}
	}

	return config, changes, nil
}

// config returns the peer's whole configuration.
func (p Peer) config(key wgtypes.Key) wgtypes.PeerConfig {
	c := wgtypes.PeerConfig{PublicKey: key, PersistentKeepaliveInterval: new(time.Duration), ReplaceAllowedIPs: true}
	if p.Endpoint.IsValid() {
		c.Endpoint, c.PersistentKeepaliveInterval = net.UDPAddrFromAddrPort(p.Endpoint), new(keepaliveInterval)
	}

	for _, a := range p.Addrs {
		c.AllowedIPs = append(c.AllowedIPs, net.IPNet{IP: a.AsSlice(), Mask: net.CIDRMask(a.BitLen(), a.BitLen())})
	}
	return c
}

// isReachedBy reports whether the interface's entry for p has an endpoint and a keepalive that can stay.
func (p Peer) isReachedBy(have wgtypes.Peer, last peerState, now time.Time) bool {
	if !p.Endpoint.IsValid() {
		return have.PersistentKeepaliveInterval == 0
	}

	isRoaming := last.endpoint == p.Endpoint && now.Sub(have.LastHandshakeTime) < sessionTimeout
	isThere := have.Endpoint != nil && unmapped(have.Endpoint) == p.Endpoint
	return (isThere || isRoaming) && have.PersistentKeepaliveInterval == keepaliveInterval
}

// sortSubnets returns subnets in a form that can be compared.
func sortSubnets(subnets []net.IPNet) (sorted []string) {
	for _, s := range subnets {
		sorted = append(sorted, s.String())
	}
	slices.Sort(sorted)
	return sorted
}

// unmapped converts a, undoing the IPv4-mapped form that dual-stack sockets report.
func unmapped(a *net.UDPAddr) netip.AddrPort {
	p := a.AddrPort()
	return netip.AddrPortFrom(p.Addr().Unmap(), p.Port())
}

// Running reports whether shoal-wireguard accepts connections on the control socket.
func (l *Link) Running() bool {
	c, err := net.DialTimeout("unix", l.socket(), requestTimeout)
	if err != nil {
		return false
	}
	_ = c.Close()
	return true
}

// Stop kills the process that listens on the control socket, if any.
func (l *Link) Stop() error {
	c, err := net.DialTimeout("unix", l.socket(), requestTimeout)
	if err != nil {
		return nil // not running
	}
	defer c.Close()

	raw, err := c.(*net.UnixConn).SyscallConn()
	if err != nil {
		return err
	}

	var peer *unix.Ucred
	controlErr := raw.Control(func(fd uintptr) {
		peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	})
	if err := errors.Join(controlErr, err); err != nil {
		return err
	}
	if err := unix.Kill(int(peer.Pid), unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("kill process %d: %w", peer.Pid, err)
	}

	return nil
}

func (l *Link) socket() string { return filepath.Join(socketDir, l.Name+".sock") }

// Start starts shoal-wireguard and waits for its control socket. The program creates the interface in the namespace
// at the given path, and sends encrypted packets from the calling thread's namespace. It outlives the daemon and
// exits when its interface is deleted.
func (l *Link) Start(ctx context.Context, program, namespace string) error {
	if err := os.MkdirAll(socketDir, 0o700); err != nil {
		return err
	}

	log, err := os.CreateTemp("", "shoal-wireguard-*.log")
	if err != nil {
		return err
	}
	defer log.Close()

	_ = os.Remove(log.Name()) // the open file lasts as long as the process
	cmd := exec.Command(program, namespace, l.Name, l.socket())
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := timerslack.Without(cmd.Start); err != nil {
		return err
	}

	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	timeout := time.After(startTimeout)
	tick := time.NewTicker(startPollInterval)
	defer tick.Stop()

	for !l.Running() {
		select {
		case <-tick.C:
			continue
		case err = <-exited:
		case <-timeout:
			err = errors.New("it does not answer")
		case <-ctx.Done():
			err = ctx.Err()
		}

		output := make([]byte, 500)
		n, _ := log.ReadAt(output, 0)
		_ = cmd.Process.Kill() // it may have exited already
		return fmt.Errorf("%s: %w: %s", filepath.Base(program), err, output[:n])
	}

	return nil
}

// NameFor returns the name of the interface of the daemon that keeps its namespaces in dir. It depends on dir because
// tests run several hosts on one machine.
func NameFor(dir string) string {
	h := fnv.New32a()
	h.Write([]byte(dir)) // a hash.Hash never fails
	return fmt.Sprintf("shoal-%08x", h.Sum32())
}

// RemoveSocket removes the socket of a shoal-wireguard that has ended, and its directory unless others use that.
func (l *Link) RemoveSocket() {
	_ = os.Remove(l.socket()) // there may be none
	_ = os.Remove(socketDir)
}
