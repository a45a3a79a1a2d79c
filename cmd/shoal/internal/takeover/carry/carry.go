// Package carry copies what the Engine API does not: the data of volumes, secrets, logins, and images that are in no
// registry.
//
// A [Carrier] works where the takeover's steps run, and has the nodes do their part through the operations that
// [Register] adds to their hosts.
//
// A volume goes either way by the same rules, within its node. It is never half there:
//
//   - If the side that it goes to has no files, passes fill a draft, the volume NAME.takeover. A rename ends that.
//   - If that side has files, passes collect in a journal, which is applied after the last one. Whatever next wants
//     that side's volume first completes a journal that a kill has left. The old files stay as NAME.before.
//   - With --move, its directory is renamed, and the side that it leaves has none. No container starts there.
//
// The journal, the indexes and a note lie in _takeover/NAME, among Shoal's volumes. The note says which side is being
// written, and since when a side's changes are its own. Those of Shoal are never overwritten.
package carry

import (
	"context"
	"sync"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

// Carrier copies between the two sides of a fleet.
//
// Any call may be cut off by the death of either end, and is then made again, perhaps by another process on another
// manager. So each is safe to repeat, and relies only on its arguments and on what is on the disks. Calls for different
// volumes or images overlap. The caller sets the deadlines.
type Carrier interface {
	// PlanVolumes decides which of Docker's volumes a group takes, and checks the disks. move names those that are
	// renamed instead of copied, also of other groups. It changes nothing.
	PlanVolumes(ctx context.Context, uses []Use, move []string) ([]Volume, fleet.Remarks, error)
	// PlanReturn checks that volumes can go back to Docker. It changes nothing.
	PlanReturn(ctx context.Context, volumes []Volume) (fleet.Remarks, error)
	// PlanLosses names those anonymous volumes of Shoal's tasks that have files. It changes nothing.
	PlanLosses(ctx context.Context, uses []Use) (fleet.Remarks, error)
	// Keep copies a side's volume to NAME.before on that side, unless that has been done. Nothing runs there.
	Keep(ctx context.Context, v Volume, side fleet.Side) (Kept, error)
	// Pass copies a volume's changes towards a side while the other one uses it. Neither side's volume changes.
	Pass(ctx context.Context, v Volume, to fleet.Side) error
	// Finish makes a last pass, after which the side's volume is as the other's, and its tasks find it. Both sides are
	// stopped. Shoal may have the volume from an earlier takeover, and Docker may have lost it to a prune.
	Finish(ctx context.Context, v Volume, to fleet.Side) error
	// Cancel lets the other side use its volume again, after a Finish towards a side that may have been made, cut off
	// or never begun. No task has run there since.
	Cancel(ctx context.Context, v Volume, to fleet.Side) error
	// Release keeps Shoal's data as the volume NAME.old. Docker serves again, and Shoal's services are removed.
	Release(ctx context.Context, v Volume) error

	// PlanImage says how an image would get to Shoal. It changes nothing.
	PlanImage(ctx context.Context, image Image, login string) (fleet.Remarks, error)
	// CarryImage gives Shoal's nodes the very image that runs in Docker, and returns the name for the spec.
	CarryImage(ctx context.Context, image Image, login string) (name string, err error)
	// RestoreImage gives Docker's nodes the image again if a prune has removed it. carried is CarryImage's result.
	RestoreImage(ctx context.Context, image Image, carried string) error

	// ReadSecrets returns the data of Docker's secrets by ID. None of them has a driver or is a template.
	ReadSecrets(ctx context.Context, secrets []swarm.Secret) (map[string][]byte, error)
	// ReadLogin returns the login that Docker keeps for a service, in the form of X-Registry-Auth, or "".
	ReadLogin(ctx context.Context, serviceID string) (string, error)
	// Tidy removes from Docker what a ReadSecrets has left whose machines lost power.
	Tidy(ctx context.Context) error
}

// Use is one mount of a volume by a task or a container.
type Use struct {
	// Owner names the service or the plain container.
	Owner string
	// Mount is from the spec. Its Source is the volume's real name, also for a template or an anonymous volume, unless
	// there is no task.
	Mount mount.Mount
	// Node is the name of the node. It is empty for a service without a task.
	Node string `json:",omitempty"`
	// Slot is that of a replicated service's task, and else 0.
	Slot int `json:",omitempty"`
	// IsAnonymous means that Docker has chosen the name.
	IsAnonymous bool `json:",omitempty"`
	// IsTask means that Owner is a service, whose anonymous volumes go with its tasks.
	IsTask bool `json:",omitempty"`
}

// Volume is the data of one volume on one node. It is stored as JSON for as long as its takeover can be undone.
type Volume struct {
	Name string
	// Node is the name of the node.
	Node string
	// Label stands in a plan for a name that Docker has chosen.
	Label string `json:",omitempty"`
	// IsAdopted means that the swarm records it, so that tasks go to its node.
	IsAdopted bool `json:",omitempty"`
	// Slots names the replicas that use it, as SERVICE.SLOT.
	Slots []string `json:",omitempty"`
	// IsExternal means that its options mount another file system, so it is only defined.
	IsExternal bool `json:",omitempty"`
	// Move means that it is renamed instead of copied.
	Move bool `json:",omitempty"`
}

// Kept is the outcome of [Carrier.Keep]. It is zero if there is nothing to keep.
type Kept struct {
	// Name is that of the copy.
	Name string
	// LacksRoom means that the disk does not hold one.
	LacksRoom bool
}

// Image is what a service or a plain container runs in Docker. It is stored like a [Volume].
type Image struct {
	// Owner names the service or the plain container.
	Owner string
	// Name is from the spec.
	Name string
	// IDs holds the image's ID in Docker, by the name of each node that runs it. A service without a task has none.
	IDs map[string]string `json:",omitempty"`
	// IsTask means that Owner is a service, whose tasks may come to run on other nodes.
	IsTask bool `json:",omitempty"`
}

// carrier implements [Carrier].
type carrier struct {
	fleet *fleet.Fleet

	// helperMu is held while there may be a service that mounts secrets.
	helperMu sync.Mutex

	mu sync.Mutex
	// planned holds the bytes that planned copies have yet to take, so that groups do not count on the same room.
	planned map[place]int64
}

// place is a volume's name on a node.
type place struct{ node, name string }

// New returns the carrier of a fleet.
func New(f *fleet.Fleet) Carrier {
	return &carrier{fleet: f, planned: map[place]int64{}}
}
