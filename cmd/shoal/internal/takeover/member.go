package takeover

import (
	"context"
	"encoding/json"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/carry"
	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

// member is a service or a plain container, as it was in Docker before its stop. Its exported fields are stored with
// its group.
type member struct {
	// Kind is the key of its [kind] in [takeover.kinds].
	Kind string
	Name string
	// Node names the node of a member whose name is unique only there.
	Node string `json:",omitempty"`
	// Unit is what the user names, and what never splits.
	Unit unit
	// Running counts its tasks or containers that ran.
	Running int `json:",omitempty"`
	// Nodes names the nodes on which they did, sorted and once each.
	Nodes []string `json:",omitempty"`
	// Ports holds its published TCP ports. Once the group is stored, those that accepted no connection are gone.
	Ports []port `json:",omitempty"`
	// Closed holds those that accepted none, also at the addresses at which they are not published.
	Closed []port `json:",omitempty"`
	Image  carry.Image
	// Carried is the image's name in Shoal. It is set before [kind.prepare].
	Carried string `json:",omitempty"`
	// Saved belongs to its kind, which needs it to start the member on either side.
	Saved json.RawMessage `json:",omitempty"`

	// links holds what joins it to other members.
	links []link
	uses  []carry.Use
	// published holds its ports of any protocol that are not bound to one address.
	published []publication
	// usesHostGateway means that one of its extra hosts is "host-gateway".
	usesHostGateway bool
	// fingerprint differs after any change in Docker that outdates a plan.
	fingerprint string
	// remarks are printed if its group is chosen.
	remarks fleet.Remarks
}

// unit is a stack, a service outside of any, a Compose project, or a container outside of any.
type unit struct {
	Kind unitKind
	Name string
}

// unitKind is the word for a kind of unit.
type unitKind string

// The kinds of unit.
const (
	unitStack     unitKind = "stack"
	unitService   unitKind = "service"
	unitProject   unitKind = "project"
	unitContainer unitKind = "container"
)

// link is something that members can share.
type link struct {
	kind linkKind
	name string
	// node names the node of what is local to one. Empty, it stands for all nodes.
	node string
	// isReadOnly keeps a bind from joining those who only read it.
	isReadOnly bool
}

// linkKind is the word for a kind of link.
type linkKind string

// The kinds of link. A bind also meets those of the folders above it.
const (
	linkNetwork linkKind = "network"
	linkVolume  linkKind = "volume"
	linkBind    linkKind = "folder"
	// linkContainer joins a container with those that link to it, or share one of its namespaces.
	linkContainer linkKind = "container"
)

// kind does the steps for the members of one kind, and is given only those of one group.
//
// Each method that changes something may be cut off, and is then called again, perhaps in another process, which has
// only the members' exported fields. So each is safe to repeat. Those from stop on are also repeated after an error,
// until the takeover's timeout, and need not wait for anything.
type kind interface {
	// survey returns all members that Docker has, stopped ones too. What keeps one from moving is among its remarks.
	survey(ctx context.Context) ([]*member, error)
	// login returns what a member's image is pulled with, in the form of X-Registry-Auth, or "".
	login(ctx context.Context, m *member) string
	// plan returns what else there is to say of moving the members to a side. It changes nothing. Towards Shoal, the
	// members come from survey.
	plan(ctx context.Context, members []*member, to fleet.Side) (fleet.Remarks, error)
	// prepare creates on a side what the members need besides images and volumes, while the other one serves. Towards
	// Shoal, the members come from survey, and it completes [member.Saved].
	prepare(ctx context.Context, members []*member, to fleet.Side) error

	// stop tells a side to stop the members and keep them stopped. Those that it lacks are no error.
	stop(ctx context.Context, members []*member, side fleet.Side) error
	// checkStopped returns nil if no container of the members runs on a side, and none is about to.
	checkStopped(ctx context.Context, members []*member, side fleet.Side) error
	// start tells a side to run the members, on the nodes that have their data. It creates those that the side lacks.
	start(ctx context.Context, members []*member, side fleet.Side) error
	// checkRunning fails unless as many of each member run and are healthy on a side as did in Docker. Its result stays
	// the same for as long as none of them restarts.
	checkRunning(ctx context.Context, members []*member, side fleet.Side) (string, error)
	// settle ends a move to a side on which the members have been seen to run. For Docker, it removes them from Shoal.
	settle(ctx context.Context, members []*member, side fleet.Side) error
}
