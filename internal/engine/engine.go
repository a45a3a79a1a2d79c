// Package engine defines the interface of the container engine on one host: images, containers, logs and exit codes.
//
// It contains no policy, only the guarantees of an implementation. Package containerd implements it with containerd
// and Shoal's shim, package fake implements it in memory, and both pass the suite in package enginetest. It uses the
// Engine API's types, so responses need no conversion. Consumers declare the subset of [Engine] they use.
//
// Errors carry Docker's messages and a class from github.com/containerd/errdefs, such as NotFound, Conflict,
// InvalidArgument or Unavailable. All methods return when their context is done and are safe for concurrent use.
package engine

import (
	"context"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/lib/usage"
)

// Engine is a complete container engine. Containers, logs and exit codes survive a crash or restart of the daemon: a
// new instance on the same data directory picks them up.
type Engine interface {
	Containers
	Execs
	Attachments
	Archives
	Committer
	HealthChecks
	Images
	Volumes
	Folders
	Networks
	EventFeed
	Disk
	// MoveFiles gives what a stopped container has written outside its volumes to a container that has never run, or
	// has given its own files away. Files that have already moved are taken from the container that has them now, so
	// a call can be repeated. It returns NotFound if that container is gone, and Conflict if a container is in another
	// state or the two have different images.
	MoveFiles(ctx context.Context, from, to string, o MoveOptions) error
	// HasOwnFiles reports whether a container has a file outside its mounts that is not from its present start: one that
	// it has written after readyAt, or has taken over. Empty files do not count.
	HasOwnFiles(ctx context.Context, name string, readyAt time.Time) (bool, error)
	// Usage counts containers and images, for `info`.
	Usage(ctx context.Context) (Usage, error)
	// Measure returns a running container's counters. It is cheaper than Stats, and marks what was not measured.
	Measure(ctx context.Context, name string) (usage.Counters, error)
	// Activity returns what a container's own processes have done. It returns Conflict unless the container runs.
	Activity(ctx context.Context, name string) (Activity, error)
	// Contacts returns who has dealt with a container, also after its exit. It returns an error if the
	// engine may have missed a connection. It knows nothing of the commands that an earlier daemon has run.
	Contacts(ctx context.Context, name string) (Contacts, error)
}

// Containers manages containers. A name argument is a container's name, its ID, or a unique prefix of its ID.
type Containers interface {
	Lifecycle
	// Create creates a container without starting it. It never pulls: it returns NotFound if the image is missing. It
	// returns Conflict if the name is taken.
	Create(ctx context.Context, s Spec) (id string, warnings []string, err error)
	// Start starts a container. It does nothing if the container is running.
	Start(ctx context.Context, name string) error
	// Stop sends the stop signal, then SIGKILL after the grace period, and waits for the container to exit. It does
	// nothing if the container is not running.
	Stop(ctx context.Context, name string, o StopOptions) error
	// Kill sends a signal, given by name or number; "" means SIGKILL. It returns Conflict if the container is not
	// running.
	Kill(ctx context.Context, name, signal string) error
	// Remove deletes a container. It returns Conflict if the container is running and force is false.
	Remove(ctx context.Context, name string, force bool) error
	// Purge is like Remove but also deletes the container's anonymous volumes. Volumes that any container refers to
	// by name are kept.
	Purge(ctx context.Context, name string, force bool) error
	// Wait returns a channel that delivers one result when the condition holds. The waiter is registered before Wait
	// returns, so it cannot miss the exit of a container started afterwards.
	Wait(ctx context.Context, name string, c container.WaitCondition) (<-chan WaitResult, error)
	Inspect(ctx context.Context, name string) (*container.InspectResponse, error)
	List(ctx context.Context, o ListOptions) ([]container.Summary, error)
	// Logs calls each for every log line, oldest first. It returns at the end of the log or, with o.Follow, once the
	// container has exited and the log is drained. If each returns an error, Logs stops and returns it.
	Logs(ctx context.Context, name string, o LogOptions, each func(LogLine) error) error
}

// Volumes manages volumes of the "local" driver. A named volume is created with the first container that refers to
// it, and outlives that container.
type Volumes interface {
	// CreateVolume creates a volume, generating a name if none is given. An existing volume with that name is
	// returned unchanged.
	CreateVolume(ctx context.Context, r volume.CreateRequest) (*volume.Volume, error)
	// Volumes lists volumes, sorted by name. It accepts the filters of GET /volumes: name, label, dangling, driver.
	Volumes(ctx context.Context, filters map[string][]string) ([]volume.Volume, error)
	InspectVolume(ctx context.Context, name string) (*volume.Volume, error)
	// NameVolume gives an anonymous volume a name and labels, with which it outlasts its stopped container. It returns
	// NotFound if there is no such anonymous volume, and AlreadyExists if the name is taken.
	NameVolume(ctx context.Context, anonymous, name string, labels map[string]string) error
	// RemoveVolume deletes a volume. It returns Conflict, even with force, if any container uses the volume, running
	// or not. With force, a missing volume is not an error.
	RemoveVolume(ctx context.Context, name string, force bool) error
	// PruneVolumes removes unused anonymous volumes; the filter all=true includes named ones. It also accepts the
	// filters label and label!.
	PruneVolumes(ctx context.Context, filters map[string][]string) (*volume.PruneReport, error)
}

// Spec describes a container to create: the parameters of POST /containers/create and Shoal's additions.
type Spec struct {
	Name       string // generated if empty
	Platform   string // defaults to the host's
	Config     *container.Config
	HostConfig *container.HostConfig
	// Ingress is the container's address on the routing mesh; zero for none.
	Ingress netip.Addr
	// SharesBridge lets a task's container meet others on the default bridge, as a plain container does.
	SharesBridge bool
	// Egress, if set, limits where a task's container may connect.
	Egress *reach.Egress
	// Networks holds endpoint settings, keyed by network name or ID. The container joins these networks in addition
	// to HostConfig.NetworkMode, but instead of the default bridge.
	Networks map[string]*network.EndpointSettings
	// Files are mounted read-only from memory and never touch the host's disks. Their targets must be distinct. They
	// survive a daemon restart, but are discarded when the container exits or a start fails with any error other than
	// Unavailable. A container with files can therefore run only once.
	Files []File
	// Owned lists the targets of images whose files go to the container's user if they belong to root.
	Owned []string
	// Restricted lists the targets of the binds in HostConfig.Mounts that are private, nosuid and nodev. The container
	// does not start if the path to such a source has a symbolic link, or overlaps the daemon's data or sockets.
	Restricted []string
	// Optional lists the targets of the binds in HostConfig.Mounts that are left out if their source does not exist.
	Optional []string
}

// StopOptions controls how a container is stopped. Unset fields fall back to the container's config, then to Docker's
// defaults (SIGTERM, 10 s).
type StopOptions struct {
	Signal  string
	Timeout *time.Duration
}

// WaitResult holds a container's exit code, or the error that interrupted the wait.
type WaitResult struct {
	ExitCode int
	Err      error
}

// ListOptions selects containers. Filters are as in GET /containers/json; an unknown filter yields InvalidArgument.
type ListOptions struct {
	All     bool // include stopped containers
	Limit   int  // list only the newest n, running or not; 0 for no limit
	Size    bool
	Filters map[string][]string
}

// LogOptions selects log lines.
type LogOptions struct {
	Stdout, Stderr bool
	Follow         bool
	Since, Until   time.Time // zero means unbounded
	Tail           int       // only the last n lines; negative for all
}

// LogLine is a line that a container wrote, with its newline if it had one.
type LogLine struct {
	Stream  string // "stdout" or "stderr"
	Time    time.Time
	Line    []byte
	Attrs   map[string]string // labels, environment variables and tag selected by the log options
	Partial PartialLine
}

// PartialLine identifies a piece of a long or unterminated line, so that a log server can reassemble it. It is zero
// for a whole line, and in logs that do not record it, such as json-file's.
type PartialLine struct {
	ID      string // shared by the pieces of one line
	Ordinal int    // counts from 1
	Last    bool
}

// Usage counts an engine's containers by state, and its images.
type Usage struct {
	Running int
	Paused  int
	Stopped int
	Images  int
}

// Sandboxes provides containers with network namespaces. The network layer implements it for the engine.
type Sandboxes interface {
	// Attach creates or finds a container's network namespace and connects it to the requested networks. It may be
	// called again, even while the container runs: the new request replaces the old one, and allocated addresses and
	// ports are kept.
	//
	// It returns Conflict if a port is in use, PermissionDenied if an address is in use, and NotFound if a network
	// does not exist. Even after an error, the caller must call Detach or Attach again.
	Attach(ctx context.Context, id string, a Attachment) (Sandbox, error)
	// Detach deletes the namespace and releases its addresses and ports. It does nothing for an unknown id.
	Detach(ctx context.Context, id string) error
	LocalNetworks
}

// Attachment describes the networking that a container needs.
type Attachment struct {
	Name    string     // container name, for messages
	Task    string     // ID of the swarm task, which owns the addresses; "" for a plain container
	Ingress netip.Addr // address on the routing mesh; zero for none
	Ports   []PortRequest
	// Networks lists the networks to join. Nil means the default bridge network.
	Networks []EndpointRequest
	// Resolvers are the upstream DNS servers for external names, as addressed from inside the container. If empty,
	// the host's are used.
	Resolvers []netip.Addr
	// HasFixedAddrs means that the container cannot configure its interfaces, so that any source but its own is forged.
	HasFixedAddrs bool
	// Egress, if set, limits where the container may connect through an isolated endpoint.
	Egress *reach.Egress
	// Restoring is set for a container that a starting daemon finds running. No manager can be asked then.
	Restoring bool
}

// PortRequest is a request to publish a container port on the host.
type PortRequest struct {
	Port network.Port
	// HostIP is the address to publish on. Zero means all addresses of each IP family that the container has.
	HostIP netip.Addr `json:",omitzero"`
	// First and Last are the range to pick the host port from. If both are 0, any port will do.
	First, Last uint16
}

// PublishedPort maps a host port to a container port.
type PublishedPort struct {
	Port     network.Port
	HostIP   netip.Addr // 0.0.0.0 and :: mean all addresses of that family
	HostPort uint16     // 0 if the port is only reachable at the container's own address
}

// Sandbox describes a container's network namespace.
type Sandbox struct {
	NetNS     string // path of its network namespace
	Endpoints []Endpoint
	Ports     []PublishedPort `json:",omitempty"`
	// Names is true if the embedded DNS server listens at 127.0.0.11 inside the namespace.
	Names bool `json:",omitempty"`
}
