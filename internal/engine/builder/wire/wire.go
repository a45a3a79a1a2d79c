// Package wire is what the daemon and BuildKit's process agree on: the settings, the sockets and the calls.
package wire

import (
	"fmt"
	"time"

	buildkit "github.com/moby/buildkit/client"
)

const (
	// Program is the name of BuildKit's file, and what ps shows.
	Program = "shoal-buildkit"
	// ProgramFD is the descriptor from which the process is run: the first after the standard ones.
	ProgramFD = 3
	// Protocol is raised by each release that changes this package. Both sides must have the same.
	Protocol = 1
	// StopTimeout is how long the process may take to end.
	StopTimeout = 5 * time.Second

	// LockName is the file that the process holds a lock on, in [Settings.NewRoot].
	LockName = "lock"
	// TempDir is where the process sees [Settings.TempDir]. It is not /tmp, below which a data folder may be.
	TempDir = "/scratch"

	// ContextHost is the host in the URLs of uploaded build contexts. No real host ends in .invalid.
	ContextHost = "context.shoal.invalid"
	// FencedFrontend is the name of the frontend that checks each step of an operator's build.
	FencedFrontend = "dockerfile.fenced"
	// LeasedPrefix, with a digest, is what BuildKit calls the result of a capped build. No image gets such a name.
	LeasedPrefix = "shoal-build"
)

// Settings is what the process reads from its standard input. It answers with a [Reply] on its standard output.
type Settings struct {
	Protocol       int
	Root, StepsDir string
	TempDir        string
	Snapshots      string
	NewRoot        string // becomes the root of the process
	Sockets        SocketDir
	Namespace      string
	Snapshotter    string
	Runtime        string
	CgroupParent   string // a path, not the name of a slice
	AppArmor       string // the profile's name
	HostGateways   []string
	DNS            *DNS  // nil for the host's
	MaxSteps       int64 // that run at once
	GCPolicy       []buildkit.PruneInfo
}

// DNS is the content of a step's resolv.conf.
type DNS struct {
	Nameservers   []string
	Options       []string
	SearchDomains []string
}

// NeedsAdmin returns the error with which either side refuses something in an operator's build.
func NeedsAdmin(what, wayOut string) error { return fmt.Errorf("%s needs an admin: %s", what, wayOut) }
