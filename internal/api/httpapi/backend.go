package httpapi

import (
	"context"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/monitor/tasklog"
)

// The following rules apply to every backend.
//
// Errors have a class from github.com/containerd/errdefs, which errors.go maps to an HTTP status. Their text is shown
// to the user, so it matches Docker's and does not end in the class name.
//
// Methods are called concurrently and return when their context is done. If a backend in [Config] is nil, its routes
// respond with 501.
//
// Filters work as in Docker: the key is the filter's name and the values are alternatives. A nil map matches
// everything. An unknown filter is InvalidArgument with the text "invalid filter 'NAME'".

// Containers serves /containers and /exec. Package engine documents the methods.
type Containers interface {
	engine.Containers
	engine.Execs
	engine.Attachments
	engine.Archives
	engine.Committer
}

// Events serves /events. Package engine documents the method.
type Events interface {
	Recall(ctx context.Context, since time.Time) (past []engine.Event, live <-chan engine.Event)
}

// Usage counts containers and images for /info.
type Usage interface {
	Usage(ctx context.Context) (engine.Usage, error)
}

// Host describes the machine for /info. It may leave Containers*, Images, Swarm, ServerVersion and SystemTime empty,
// because this package fills them in.
type Host interface {
	Info(ctx context.Context) (system.Info, error)
}

// Swarm manages this node's own membership. It also works on a node that is not in a swarm.
type Swarm interface {
	// Init creates a single-node swarm. It returns Unavailable if the node is already in a swarm, and InvalidArgument
	// for a bad address or availability.
	Init(ctx context.Context, r swarm.InitRequest) (nodeID string, err error)
	// Join blocks until this node is a member. It returns Unavailable if no manager responds in time.
	Join(ctx context.Context, r swarm.JoinRequest) error
	// Leave leaves the swarm. Unless force is set, it returns Unavailable if that would endanger the swarm.
	Leave(ctx context.Context, force bool) error
	// Unlock unlocks a locked manager. It returns Conflict if the node is not locked, InvalidArgument for a malformed
	// key and Unauthenticated for a wrong one. In those cases nothing changes.
	Unlock(ctx context.Context, r swarm.UnlockRequest) error
	// Info returns this node's view of the swarm without waiting for other nodes. It reports problems in the Error
	// field.
	Info(ctx context.Context) swarm.Info
}

// Control reads and changes the swarm's records (nodes, services, tasks...) on a manager. Its methods return:
//   - Unavailable if this node is not a manager or the swarm has no leader
//   - NotFound for a missing object
//   - InvalidArgument for an invalid spec or a port that is taken
//   - AlreadyExists for a name that is taken
//   - "update out of sequence" (class Unknown, status 500, as in Docker) for a stale version
//
// Objects are looked up by ID, then by name, then by unique ID prefix. Results never contain a secret's payload or
// the CA key. They belong to the caller, except that Services returns shallow copies.
type Control interface {
	// Swarm returns the swarm with its join tokens.
	Swarm(ctx context.Context) (*swarm.Swarm, error)
	// UnlockKey returns the key that managers need after a restart, or "" if autolock is off.
	UnlockKey(ctx context.Context) (string, error)
	UpdateSwarm(ctx context.Context, version uint64, spec swarm.Spec, rotate RotateFlags) error

	// Nodes takes the filters id, name, label, node.label, membership, role.
	Nodes(ctx context.Context, filters map[string][]string) ([]swarm.Node, error)
	Node(ctx context.Context, idOrName string) (*swarm.Node, error)
	UpdateNode(ctx context.Context, id string, version uint64, spec swarm.NodeSpec) error
	RemoveNode(ctx context.Context, id string, force bool) error

	// Services takes the filters id, name, label, mode, runtime. With status, ServiceStatus is filled in.
	Services(ctx context.Context, filters map[string][]string, status bool) ([]swarm.Service, error)
	// Service returns a service. With insertDefaults, unset fields of the spec show their default values.
	Service(ctx context.Context, id string, insertDefaults bool) (*swarm.Service, error)
	ServiceWriter
	// ServiceSteps returns what stands between a service's template and its tasks.
	ServiceSteps(ctx context.Context, id string) (*shoalapi.Steps, error)
	// PromoteService returns without waiting for the rollout.
	PromoteService(ctx context.Context, id string) error

	// Tasks takes the filters id, name, service, node, label, desired-state, runtime.
	Tasks(ctx context.Context, filters map[string][]string) ([]swarm.Task, error)
	Task(ctx context.Context, id string) (*swarm.Task, error)

	Secrets
	Configs
}

// Secrets manages the swarm's secrets. It never returns a payload. The filters are id, name, label and names. An
// update may change only labels, except that redeploying a secret's own stack creates a new version.
type Secrets interface {
	Secrets(ctx context.Context, filters map[string][]string) ([]swarm.Secret, error)
	Secret(ctx context.Context, idOrName string) (*swarm.Secret, error)
	CreateSecret(ctx context.Context, spec swarm.SecretSpec) (id string, err error)
	UpdateSecret(ctx context.Context, id string, version uint64, spec swarm.SecretSpec) error
	// UpdateSecretAsDocker does the same, but creates no new version while a service with data uses the secret.
	UpdateSecretAsDocker(ctx context.Context, id string, version uint64, spec swarm.SecretSpec) error
	// RemoveSecret returns InvalidArgument while a service uses the secret.
	RemoveSecret(ctx context.Context, idOrName string) error
	// RotateSecret creates a new version under the secret's name and updates the services that use it. It returns
	// FailedPrecondition for a superseded version.
	RotateSecret(ctx context.Context, idOrName string, data []byte) (*shoalapi.Rotation, error)
	// SecretVersions lists the existing versions, newest first.
	SecretVersions(ctx context.Context, idOrName string) ([]shoalapi.FileVersion, error)
}

// Configs is like [Secrets] for configs, except that their data is returned.
type Configs interface {
	Configs(ctx context.Context, filters map[string][]string) ([]swarm.Config, error)
	Config(ctx context.Context, idOrName string) (*swarm.Config, error)
	CreateConfig(ctx context.Context, spec swarm.ConfigSpec) (id string, err error)
	UpdateConfig(ctx context.Context, id string, version uint64, spec swarm.ConfigSpec) error
	RemoveConfig(ctx context.Context, idOrName string) error
	RotateConfig(ctx context.Context, idOrName string, data []byte, allow ...string) (*shoalapi.Rotation, error)
	ConfigVersions(ctx context.Context, idOrName string) ([]shoalapi.FileVersion, error)
}

// TaskLogs serves the logs of services and tasks.
type TaskLogs interface {
	// TaskLogs streams the logs of the target's tasks from all nodes. It calls open once, reporting whether the
	// containers have a terminal, and then emit for every line in time order. With Follow it continues until ctx is
	// done or the service or task is gone. If emit fails, it stops and returns that error.
	TaskLogs(
		ctx context.Context,
		target LogTarget,
		o engine.LogOptions,
		open func(tty bool),
		emit func(TaskLine) error,
	) error
}

// LogTarget selects the service or task whose logs to read.
type LogTarget = tasklog.LogTarget

// TaskLine is a log line from a task's container.
type TaskLine = tasklog.TaskLine

// Networks serves /networks: the host's local networks and, on a manager, the swarm's. Unlike [Control] it works on
// every node. Package engine documents changes to local networks.
type Networks interface {
	// Networks takes the filters id, name, driver, scope, type, label, dangling.
	Networks(ctx context.Context, filters map[string][]string) ([]network.Inspect, error)
	// Network returns one network. scope is "", "swarm", "local" or "global". With verbose, its services are filled
	// in.
	Network(ctx context.Context, idOrName, scope string, verbose bool) (*network.Inspect, error)
	CreateNetwork(ctx context.Context, r network.CreateRequest) (*network.CreateResponse, error)
	RemoveNetwork(ctx context.Context, idOrName string) error
	PruneNetworks(ctx context.Context, filters map[string][]string) (*network.PruneReport, error)
	Connect(ctx context.Context, idOrName, container string, s *network.EndpointSettings) error
	Disconnect(ctx context.Context, idOrName, container string, force bool) error
}

// RotateFlags selects the tokens and keys that UpdateSwarm replaces.
type RotateFlags = control.RotateFlags

// UpdateOptions holds the options of POST /services/{id}/update.
type UpdateOptions = control.UpdateOptions

// ServiceWriter creates, updates and removes single services. Errors are as for [Control].
type ServiceWriter interface {
	// CreateService stores o.EncodedAuth, the X-Registry-Auth header if any, for the nodes' pulls. With
	// o.QueryRegistry it pins an image that has no digest, and returns a warning if that fails.
	CreateService(ctx context.Context, spec swarm.ServiceSpec, o UpdateOptions) (*swarm.ServiceCreateResponse, error)
	UpdateService(
		ctx context.Context,
		id string,
		version uint64,
		spec swarm.ServiceSpec,
		o UpdateOptions,
	) (*swarm.ServiceUpdateResponse, error)
	RemoveService(ctx context.Context, id string) error
}
