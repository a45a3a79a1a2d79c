// Package wireguard has a WireGuard interface know a node's keys and the other nodes: one of the kernel's, or that of the
// program shoal-wireguard where the kernel has none. Both are spoken to in the same way, which is also that of the program
// wg.
//
// It decides what of an interface is written anew. It owns a node's key pairs and, in user space, the program and its
// socket. It makes no interface of the kernel's and no address or route; those are package overlay's.
package wireguard

import (
	"context"
	"errors"
	"fmt"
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
)

const (
	// socketDir is where programs look for WireGuard in user space (wg(8)).
	socketDir = "/run/wireguard"
	// keepaliveInterval is the time between two signs of life to a node that is sent nothing else. With them there is always a
	// session, a node behind address translation can be reached, and whoever hears nothing knows.
	keepaliveInterval = 25 * time.Second
	// sessionTimeout is from when on a node that was not heard counts as unreachable: sessions end after so long (RejectAfterTime
	// in the WireGuard paper). One that never was has firstSilence: it is greeted every 5 s.
	sessionTimeout        = 3 * time.Minute
	firstHandshakeTimeout = 15 * time.Second
	// requestTimeout bounds one question to an interface, startTime the start of the program.
	requestTimeout    = 5 * time.Second
	startTimeout      = 5 * time.Second
	startPollInterval = 10 * time.Millisecond
	// rekeyTimeout is how long WireGuard waits for the answer to a greeting before it sends another one (RekeyTimeout in the paper).
	rekeyTimeout = 5 * time.Second
)

// Settings are what an interface is to know.
type Settings struct {
	Private wgtypes.Key
	Port    uint16
	Peers   []Peer
}

// Peer is another node.
type Peer struct {
	Public   string // its public key, in base64
	Endpoint netip.AddrPort
	Addr     netip.Addr // its one address behind the interface
}

// Link is an interface. It remembers where others were said to be; its methods are not safe for concurrent use.
type Link struct {
	// Name is the interface's, also that of the program's socket: no other on the machine may have it.
	Name  string
	peers map[wgtypes.Key]peerState
}

// peerState is where a node was said to be last, since when the interface knows the node, and when their session had to begin anew.
type peerState struct {
	endpoint netip.AddrPort
	addedAt  time.Time
	resetAt  time.Time
}

// Apply has the interface know what it is to, and says in words what it did not. Sessions with nodes that are no different go
// on. It must run in the interface's network namespace.
func (l *Link) Apply(ctx context.Context, want Settings) (changed []string, err error) {
	type result struct {
		changes []string
		reset   map[wgtypes.Key]bool
	}
	known, now := maps.Clone(l.peers), time.Now()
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
			reset[p.PublicKey] = !p.Remove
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
			state := peerState{endpoint: p.Endpoint, addedAt: now}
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

// UnresponsivePeers are the public keys of the nodes that do not answer. It must run in the interface's namespace.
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

// withClient asks an interface, or gives up: a program that is stopped would never answer. What fn uses must be its own.
func withClient[T any](ctx context.Context, fn func(*wgctrl.Client) (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	var zero T
	c, err := wgctrl.New() // its sockets are of this thread's namespace, wherever they are used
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

// diffConfig is what makes have what is wanted, and the same in words. known is what it was told last: a node that is
// heard from elsewhere, because it is behind address translation or has moved, stays there until something else is said.
func diffConfig(have *wgtypes.Device, want Settings, known map[wgtypes.Key]peerState, now time.Time) (*wgtypes.Config, []string, error) {
	config, port, keepalive := &wgtypes.Config{}, int(want.Port), keepaliveInterval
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
			return nil, nil, fmt.Errorf("public key of the node at %s: %w", p.Endpoint, err)
		}

		wanted[key] = true
		i := slices.IndexFunc(have.Peers, func(h wgtypes.Peer) bool { return h.PublicKey == key })
		allowed := net.IPNet{IP: p.Addr.AsSlice(), Mask: net.CIDRMask(p.Addr.BitLen(), p.Addr.BitLen())}
		if i >= 0 {
			h := have.Peers[i]
			endpointOK := h.Endpoint != nil && unmapped(h.Endpoint) == p.Endpoint || known[key].endpoint == p.Endpoint && now.Sub(h.LastHandshakeTime) < sessionTimeout
			if endpointOK && h.PersistentKeepaliveInterval == keepaliveInterval && len(h.AllowedIPs) == 1 && h.AllowedIPs[0].String() == allowed.String() {
				if renewed {
					// Its session ended with the old key. Whoever changes last has to greet, or the other tries again in 5 s only:
					// a sign of life is sent when these are switched on.
					config.Peers = append(config.Peers, wgtypes.PeerConfig{
						PublicKey:                   key,
						UpdateOnly:                  true,
						PersistentKeepaliveInterval: new(time.Duration),
					},
						wgtypes.PeerConfig{PublicKey: key, UpdateOnly: true, PersistentKeepaliveInterval: &keepalive})
				}

				continue
			}
		}

		changes = append(changes, "node at "+p.Endpoint.String())
		config.Peers = append(config.Peers, wgtypes.PeerConfig{
			PublicKey:                   key,
			Endpoint:                    net.UDPAddrFromAddrPort(p.Endpoint),
			PersistentKeepaliveInterval: &keepalive,
			ReplaceAllowedIPs:           true,
			AllowedIPs:                  []net.IPNet{allowed},
		})
	}

	for _, h := range have.Peers {
		if !wanted[h.PublicKey] {
			changes = append(changes, "node of before")
			config.Peers = append(config.Peers, wgtypes.PeerConfig{PublicKey: h.PublicKey, Remove: true})
		}
	}

	return config, changes, nil
}

// unmapped is an address as others write it: a socket for both families has those of IPv4 as IPv6.
func unmapped(a *net.UDPAddr) netip.AddrPort {
	p := a.AddrPort()
	return netip.AddrPortFrom(p.Addr().Unmap(), p.Port())
}

// Running says whether the program is there for the interface.
func (l *Link) Running() bool {
	c, err := net.DialTimeout("unix", l.socket(), requestTimeout)
	if err != nil {
		return false
	}
	_ = c.Close()
	return true
}

// Stop ends the program, if it is there: by the process that holds its socket.
func (l *Link) Stop() error {
	c, err := net.DialTimeout("unix", l.socket(), requestTimeout)
	if err != nil {
		return nil // nobody listens
	}
	defer c.Close()

	raw, err := c.(*net.UnixConn).SyscallConn()
	if err != nil {
		return err
	}

	var peer *unix.Ucred
	if e := raw.Control(func(fd uintptr) { peer, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) }); e != nil || err != nil {
		return errors.Join(e, err)
	}
	if err := unix.Kill(int(peer.Pid), unix.SIGKILL); err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("end process %d: %w", peer.Pid, err)
	}

	return nil
}

func (l *Link) socket() string { return filepath.Join(socketDir, l.Name+".sock") }

// Start starts the program, which makes the interface in the network namespace at the path, and waits until it is there. What
// is encrypted leaves by the namespace of the calling thread. The program outlives the daemon, and ends with its interface.
func (l *Link) Start(ctx context.Context, program, namespace string) error {
	if err := os.MkdirAll(socketDir, 0o700); err != nil {
		return err
	}

	log, err := os.CreateTemp("", "shoal-wireguard-*.log")
	if err != nil {
		return err
	}
	defer log.Close()

	_ = os.Remove(log.Name()) // it lives as long as the program
	cmd := exec.Command(program, namespace, l.Name, l.socket())
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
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
		_ = cmd.Process.Kill() // it may have ended
		return fmt.Errorf("%s: %w: %s", filepath.Base(program), err, output[:n])
	}

	return nil
}
