// Package setup installs and upgrades Shoal on one Linux machine, and lets a client do so from afar.
//
// A [Machine] does the work. It serves one [Client] over any byte stream: an SSH session, or the standard streams of a
// container. The package knows nothing of other machines; the order of nodes and their roles are the caller's concern.
package setup

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/monitor/doctor"
)

// Facts describes a machine.
type Facts struct {
	// System is the distribution's name and version.
	System string
	// Format is the kind of file that Shoal is, or would be, installed from.
	Format release.Format
	// Version is the running daemon's version, or "" if none is running.
	Version string
	// NodeID is the running daemon's ID in its swarm, if it has one.
	NodeID string
	// Dormant means that Shoal was uninstalled, and that its data would put a new daemon back into a swarm.
	Dormant bool `json:",omitempty"`
	// Docker is nil unless the machine is in a Docker swarm.
	Docker *DockerNode `json:",omitempty"`
	// ServesAsDocker means that the path of Docker's socket is the daemon's. SocketObstacle is a reason against.
	ServesAsDocker bool   `json:",omitempty"`
	SocketObstacle string `json:",omitempty"`
	// EncryptedPort is the port for volumes and encrypted networks that a new node would have.
	EncryptedPort uint16 `json:",omitempty"`
	// Addrs are the addresses of its interfaces.
	Addrs []netip.Addr `json:",omitempty"`
	// Problems lists the failures and warnings that an installation would not resolve.
	Problems []doctor.Finding
}

// DockerNode describes a machine's place in a Docker swarm.
type DockerNode struct {
	Role swarm.NodeRole
	// Addr is the IP address that it advertises. A locked manager does not tell.
	Addr string
	// TunnelPort is the swarm's UDP port for VXLAN, or 0 on a worker.
	TunnelPort uint32
}

// PortBesideDocker is the port for volumes and encrypted networks where Docker's swarm has the default one.
const PortBesideDocker = 7947

// Request describes the wanted state of a machine.
type Request struct {
	// Version is the version in the accompanying file. If empty, there is no file, and only the settings change.
	Version string
	// Labels are engine labels to set in daemon.json. Other labels stay.
	Labels map[string]string
	// Settings are added to daemon.json, unless it has their keys. A daemon outside a swarm is restarted for them.
	Settings map[string]any `json:",omitempty"`
	// Timeout limits the daemon's start. After it, the previous version is restored.
	Timeout time.Duration
	// UnlockKey unlocks a manager after its restart.
	UnlockKey string
	// AwaitConfirmation makes a start count only after [ConfirmSignal]. A worker's API does not show whether the
	// managers accept it, so the client has to report that.
	AwaitConfirmation bool
	// HangUp makes the machine end the session instead of responding. It is for connections that run through the
	// daemon, which do not survive its restart.
	HangUp bool
	// Force makes warnings of the failures of the checks "rules" and "container".
	Force bool
}

// Describe returns a problem with its remedy, for a person who may be at another machine. Its lines still fit a
// terminal when they are indented, except for a long remedy, which stays whole to be copied.
func Describe(p doctor.Finding) string {
	const indent = "    "
	var lines []string
	for line := range strings.SplitSeq(p.Check+": "+p.Found, "\n") {
		filled := text.Fill(strings.SplitAfter(line, " "), indent, indent)
		lines = append(lines, strings.ReplaceAll(filled[len(indent):], "\n"+indent, "\n"))
	}

	if p.Remedy != "" {
		lines = append(lines, "run there: "+p.Remedy)
	}

	return strings.Join(lines, "\n")
}

const (
	// ConfirmSignal tells `shoal setup --serve` that its node is back in the swarm.
	ConfirmSignal = "SIGUSR1"
	// HostMount is where a container that runs `shoal setup --serve` has the machine's root directory.
	HostMount = "/host"
	// ErrorFile is where that container leaves its error, since the daemon's restart ends the client's connection.
	ErrorFile = "/error"
	// WarningsFile is where it leaves the installation's warnings, as JSON.
	WarningsFile = "/warnings"

	// CheckDaemon names the problem of a machine that is in a swarm and runs no daemon.
	CheckDaemon = "daemon"

	// InstallTimeout limits the transfer of a file and the package manager's work.
	InstallTimeout = 30 * time.Minute

	minPollInterval = 50 * time.Millisecond
	maxPollInterval = 2 * time.Second
)

// Poll calls check, less and less often, until it returns nil. After timeout it returns check's last error.
func Poll(ctx context.Context, timeout time.Duration, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	pauses := wait.NewBackoff(minPollInterval, maxPollInterval)
	pauses.Multiplier = 1.25 // each node of an upgrade waits here, so long pauses would add up

	var last error
	for {
		err := check(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil || last == nil { // the deadline's own error would hide the cause
			last = err
		}

		if wait.Sleep(ctx, pauses.NextBackOff()) != nil {
			break
		}
	}

	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	return fmt.Errorf("after %s, %w", timeout, last)
}
