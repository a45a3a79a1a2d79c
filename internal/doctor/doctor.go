// Package doctor examines a host for what Shoal needs of it: the kernel, cgroups, programs, ports, other programs' packet
// filters, the clock, the disk.
//
// It decides what is well, what is worth knowing and what does not work, and which command helps. It works with and
// without a daemon: what only a running daemon knows comes in [Facts]. It changes nothing and owns nothing.
package doctor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network/firewall"
	"shoal.dev/shoal/internal/network/sockets"
)

// Level is how bad a finding is.
type Level string

// The levels.
const (
	OK      Level = "ok"      // as it should be
	Warning Level = "warning" // works, and somebody should know
	Failure Level = "failure" // something of Shoal does not work
)

// Finding is one line of a report.
type Finding struct {
	// Check is what was looked at: "kernel", "port 2377/tcp".
	Check string
	Level Level
	// Found is what was found, in words.
	Found string
	// Remedy is a command that helps; "" if all is well.
	Remedy string
}

// Report is what was found, in the order in which it is looked at.
type Report struct{ Findings []Finding }

// Failed says whether something does not work.
func (r *Report) Failed() bool {
	for _, f := range r.Findings {
		if f.Level == Failure {
			return true
		}
	}
	return false
}

// Clock is how far another clock is ahead of this host's.
type Clock struct {
	Of     string // "manager node2"
	Offset time.Duration
}

// Facts are what a host is examined for. [DefaultFacts] has a plain host's, without a daemon.
type Facts struct {
	// Running means that a daemon is running on the host.
	Running bool
	// Member means that the daemon is in a swarm.
	Member bool
	// Port is the swarm's TCP port.
	Port uint16
	// Tunnels is the UDP port for VXLAN.
	Tunnels uint16
	// Encrypted is the UDP port for encrypted networks.
	Encrypted uint16
	// Unencrypted, if set, explains why the daemon cannot join encrypted networks.
	Unencrypted string
	// From is the local address of the tunnels to other nodes, or zero if there are none.
	From netip.Addr
	// Sealed means that the routing mesh is encrypted.
	Sealed bool
	// Runtime is the OCI runtime's executable.
	Runtime string
	// DataRoot is the daemon's data directory.
	DataRoot string
	// Cleanup is daemon.json's disk-cleanup, in percent of DataRoot's disk. 0 disables it.
	Cleanup int
	// Full is daemon.json's disk-full, in percent of DataRoot's disk. 0 disables it.
	Full int
	// Relief is how many percent below Full a node takes tasks again.
	Relief int
	// Clocks are those of managers that were compared with this host's.
	Clocks []Clock
	// MaxOffset is how far clocks may be apart.
	MaxOffset time.Duration
	// Peers are host:port of the swarm's port on other nodes.
	Peers []string
	// Managed says that the daemon opens other programs' chains.
	Managed bool
	// IPv6 says that a network of the host has IPv6.
	IPv6 bool
}

// DefaultFacts are those of a host without a daemon and with the default configuration.
func DefaultFacts() Facts {
	return Facts{
		Port:      2377,
		Tunnels:   4789,
		Encrypted: 7946,
		Runtime:   "runc",
		DataRoot:  "/var/lib/shoal",
		Cleanup:   80,
		Full:      90,
		Relief:    5,
		MaxOffset: 30 * time.Second,
	}
}

// Disk is the room below a folder.
type Disk struct {
	Used       int    // percent
	UsedInodes int    // percent
	Free       uint64 // bytes
	Blocks     uint64 // total size in bytes
}

// Host is how a host is looked at. [ThisHost] is the real one.
type Host struct {
	// Root has proc, sys, dev and lib.
	Root fs.FS
	// Release is the kernel's.
	Release string
	// Run runs a program and gives what it prints.
	Run func(ctx context.Context, input, name string, args ...string) ([]byte, error)
	// Owner is [sockets.Owner].
	Owner func(protocol string, ip netip.Addr, port uint16) (owner string, held bool)
	Disk  func(dir string) (Disk, error)
	// Synced says whether the clock is kept by NTP or the like.
	Synced func() (bool, error)
	// MTU is that of an interface, in bytes.
	MTU func(name string) (int, error)
	// Holder is the interface that has an address; "" if none does.
	Holder func(netip.Addr) string
	// Dial is [net.Dialer.DialContext].
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Superuser says that it may look at everything.
	Superuser bool
}

// commandTimeout bounds one program.
const commandTimeout = 20 * time.Second

// ThisHost is the host on which the process runs.
func ThisHost() *Host {
	var uts unix.Utsname
	_ = unix.Uname(&uts) // cannot fail with a valid pointer
	return &Host{
		Root:      os.DirFS("/"),
		Release:   unix.ByteSliceToString(uts.Release[:]),
		Run:       runCommand,
		Owner:     sockets.Owner,
		Disk:      DiskOf,
		Synced:    clockSynced,
		MTU:       interfaceMTU,
		Holder:    interfaceWithAddr,
		Dial:      (&net.Dialer{Timeout: dialTimeout}).DialContext,
		Superuser: os.Geteuid() == 0,
	}
}

// Examine looks at everything. It takes a few seconds at most.
func (h *Host) Examine(ctx context.Context, f Facts) *Report {
	checks := []func(context.Context, *Facts) []Finding{
		h.checkKernel, h.checkDevNull, h.checkCgroups, h.checkPrograms,
		h.checkPorts, h.checkEncryption, h.checkFirewall, h.checkForwarding, h.checkConntrack, h.checkMTU,
		h.checkClock, h.checkDisk, h.checkPeers,
	}

	r := &Report{Findings: []Finding{}}
	for _, check := range checks {
		r.Findings = append(r.Findings, check(ctx, &f)...)
	}
	return r
}

// finding is a report of one finding.
func finding(check string, level Level, remedy, format string, args ...any) []Finding {
	return []Finding{{
		Check:  check,
		Level:  level,
		Found:  fmt.Sprintf(format, args...),
		Remedy: remedy,
	}}
}

// readFile is the content of a small file below the root, without spaces around; ok is false if it cannot be read.
func (h *Host) readFile(name string) (text string, ok bool) {
	data, err := fs.ReadFile(h.Root, name)
	return strings.TrimSpace(string(data)), err == nil
}

func runCommand(ctx context.Context, input, name string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.Output()

	var exit *exec.ExitError
	if errors.As(err, &exit) {
		err = fmt.Errorf("%s: %w: %s", name, err, bytes.TrimSpace(exit.Stderr))
	}

	return out, err
}

// Nft runs nft on this host.
func Nft(ctx context.Context, input string, args ...string) ([]byte, error) {
	return runCommand(ctx, input, "nft", args...)
}

// Question is what to ask of the packet filter of a host.
func (h *Host) Question(f *Facts) firewall.Question {
	bridged, _ := h.readFile("proc/sys/net/bridge/bridge-nf-call-iptables")
	return firewall.Question{
		Uplink:  h.uplink(),
		Bridged: bridged == "1",
		IPv6:    f.IPv6,
		Ports:   &firewall.Ports{Swarm: f.Port, Tunnels: f.Tunnels},
	}
}

// DiskOf is the room on the disk of a folder, as others than root may use it.
func DiskOf(dir string) (Disk, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return Disk{}, err
	}

	percent := func(used, left uint64) int {
		if used+left == 0 {
			return 0
		}

		return int((used*100 + used + left - 1) / (used + left)) // rounded up, as df does
	}
	return Disk{
		Used:       percent(s.Blocks-s.Bfree, s.Bavail),
		UsedInodes: percent(s.Files-s.Ffree, s.Ffree),
		Free:       s.Bavail * uint64(s.Bsize),
		Blocks:     s.Blocks * uint64(s.Bsize),
	}, nil
}

// clockSynced asks the kernel, which whoever keeps the clock tells (adjtimex(2)).
func clockSynced() (bool, error) {
	var t unix.Timex
	if _, err := unix.Adjtimex(&t); err != nil {
		return false, err
	}
	return t.Status&unix.STA_UNSYNC == 0, nil
}

func interfaceMTU(name string) (int, error) {
	l, err := net.InterfaceByName(name)
	if err != nil {
		return 0, err
	}
	return l.MTU, nil
}

func interfaceWithAddr(a netip.Addr) string {
	links, _ := net.Interfaces() // without them there is none
	for _, l := range links {
		addrs, _ := l.Addrs()
		if slices.ContainsFunc(addrs, func(addr net.Addr) bool {
			p, err := netip.ParsePrefix(addr.String())
			return err == nil && p.Addr().Unmap() == a
		}) {
			return l.Name
		}
	}

	return ""
}
