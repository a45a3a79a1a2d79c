package lab

import (
	"context"
	"fmt"
	"syscall"
)

// Freeze suspends the daemon of host n with SIGSTOP, as if the host were swapping, suspended or being migrated. Its
// connections stay open but it does not respond.
func (l *Lab) Freeze(n int) error { return l.signal(n, syscall.SIGSTOP) }

// Thaw resumes a daemon after [Lab.Freeze].
func (l *Lab) Thaw(n int) error { return l.signal(n, syscall.SIGCONT) }

// KillDaemon kills the daemon of host n with SIGKILL and leaves the containers alone. [Lab.Start] starts it again.
func (l *Lab) KillDaemon(ctx context.Context, n int) error {
	return l.signalAndWait(ctx, n, syscall.SIGKILL)
}

// StopDaemon stops the daemon of host n with SIGTERM, as systemd would.
func (l *Lab) StopDaemon(ctx context.Context, n int) error {
	return l.signalAndWait(ctx, n, syscall.SIGTERM)
}

func (l *Lab) signal(n int, s syscall.Signal) error {
	pid, err := l.DaemonPID(n)
	if err != nil {
		return err
	}
	return syscall.Kill(pid, s)
}

func (l *Lab) signalAndWait(ctx context.Context, n int, s syscall.Signal) error {
	pid, err := l.DaemonPID(n)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()

	return endProcess(ctx, fmt.Sprintf("the daemon of host %d", n), pid, s)
}

// endProcess sends a signal to the Go program called name, and waits until it has ended.
func endProcess(ctx context.Context, name string, pid int, s syscall.Signal) error {
	if err := syscall.Kill(pid, s); err != nil {
		return err
	}

	err := Wait(ctx, name+" ends", func(context.Context) error {
		if isAlive(pid) {
			return fmt.Errorf("process %d is still running", pid)
		}

		return nil
	})
	if err != nil {
		_ = syscall.Kill(pid, syscall.SIGQUIT) // dumps the stuck goroutines to the log
	}

	return err
}

// Impairment describes a lossy, slow, filtered or narrow link.
type Impairment struct {
	// Loss is the percentage of packets dropped at random in each direction.
	Loss int
	// Rate limits traffic to the host, in tc's syntax ("4mbit"). Packets that would queue for over 300 ms are
	// dropped. Empty means unlimited.
	Rate string
	// ClosedPort, unless 0, is a UDP port to which nothing reaches the host, as behind a provider's firewall.
	ClosedPort int
	// MTU, unless 0, is the size in bytes above which UDP packets vanish in both directions. TCP passes, as on a path
	// that clamps its MSS.
	MTU int
}

// dropMatches returns the nftables matches of the packets that are dropped as they arrive at one end of the link.
func (imp Impairment) dropMatches(end linkEnd) []string {
	matches := []string{fmt.Sprintf("numgen random mod 100 < %d", imp.Loss)}
	if imp.ClosedPort != 0 && end.namespace != fabricNamespace {
		matches = append(matches, fmt.Sprintf("udp dport %d", imp.ClosedPort))
	}
	if imp.MTU != 0 {
		matches = append(matches, fmt.Sprintf("meta l4proto udp meta length > %d", imp.MTU))
	}

	return matches
}

const impairmentTable = "lab_weather"

// linkEnd is one end of the veth pair between a host and the fabric.
type linkEnd struct{ namespace, dev string }

func (h Host) linkEnds() []linkEnd {
	return []linkEnd{{fabricNamespace, portName(h.Namespace)}, {h.Namespace, "eth0"}}
}

// maxSegments is the kernel's default for [linkEnd.limitSegments].
const maxSegments = 65535

// limitSegments sets how many packets this end may pass on as one.
func (end linkEnd) limitSegments(ctx context.Context, count int) error {
	return ip(ctx, fmt.Sprintf("-n %s link set %s gso_max_segs %d", end.namespace, end.dev, count))
}

// ImpairLink degrades the link of host n until [Lab.ClearImpairment] or [Lab.Kill].
func (l *Lab) ImpairLink(ctx context.Context, n int, imp Impairment) error {
	if err := l.ClearImpairment(ctx, n); err != nil {
		return err
	}

	h := l.Host(n)
	for _, end := range h.linkEnds() {
		table := impairmentTable + "_" + end.dev
		rules := fmt.Sprintf("add table netdev %[1]s; "+
			"add chain netdev %[1]s in { type filter hook ingress device %[2]s priority 0; }", table, end.dev)
		for _, match := range imp.dropMatches(end) {
			rules += fmt.Sprintf("; add rule netdev %s in %s drop", table, match)
		}

		if err := run(ctx, "ip", "netns", "exec", end.namespace, "nft", rules); err != nil {
			return err
		}

		if imp.MTU != 0 { // so that the rule sees packets as they would be on a wire
			if err := end.limitSegments(ctx, 1); err != nil {
				return err
			}
		}
	}

	if imp.Rate == "" {
		return nil
	}

	return run(ctx, "tc", "-n", fabricNamespace, "qdisc", "replace", "dev", portName(h.Namespace), "root", "tbf",
		"rate", imp.Rate, "burst", "64kb", "latency", "300ms")
}

// ClearImpairment undoes [Lab.ImpairLink]. It is safe to call on a healthy link.
func (l *Lab) ClearImpairment(ctx context.Context, n int) error {
	h, err := l.lookupHost(n)
	if err != nil {
		return err
	}

	for _, end := range h.linkEnds() {
		table := impairmentTable + "_" + end.dev
		// Add the table first, because deleting a missing table fails.
		rules := fmt.Sprintf("add table netdev %[1]s; delete table netdev %[1]s", table)
		if err := run(ctx, "ip", "netns", "exec", end.namespace, "nft", rules); err != nil {
			return err
		}
		if err := end.limitSegments(ctx, maxSegments); err != nil {
			return err
		}
	}

	err = run(ctx, "tc", "-n", fabricNamespace, "qdisc", "replace", "dev", portName(h.Namespace), "root", "pfifo")
	if err != nil {
		return err
	}

	return run(ctx, "tc", "-n", fabricNamespace, "qdisc", "del", "dev", portName(h.Namespace), "root")
}
