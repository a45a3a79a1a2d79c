// Package cloud creates, resizes and deletes a swarm in a cloud account, for `shoal cloud`.
//
// An [Operator] decides the steps and their order. A [Provider] changes the account, and runs in the program
// shoal-cloud, so that the client links no SDK. A [Swarm] reaches the servers over SSH.
//
// The account is the only state. Each command first compares the account with the swarm's nodes, and takes only the
// steps that are missing, so running an interrupted command again finishes it.
package cloud

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"
)

// The names of the providers.
const (
	AWS     = "aws"
	Hetzner = "hetzner"
)

// Provider manages the resources of swarms in one account, and changes nothing that belongs to another swarm or to the
// user. Every method may be repeated after a failure, and then creates nothing twice. Calls are never concurrent.
type Provider interface {
	// ListSwarms returns the sorted names of the swarms of which the account has anything, on AWS in one region.
	ListSwarms(ctx context.Context) ([]string, error)
	// Inspect lists what the account has of a swarm. A server that was just created may be missing.
	Inspect(ctx context.Context, name string) (Inventory, error)
	// Quote checks an order, fills in its defaults and prices it. It changes nothing.
	Quote(ctx context.Context, order Order) (Quote, error)
	// Provide creates what the order lacks, and waits until the new servers run. It never deletes a server.
	Provide(ctx context.Context, order Order) error
	// FetchHostKeys returns a server's public SSH host keys, or none if the provider does not know them.
	FetchHostKeys(ctx context.Context, server Server) ([]string, error)
	// SetLabel sets one of a server's labels. The empty value means that the label is not set.
	SetLabel(ctx context.Context, server Server, key, value string) error
	// AssignAddress routes the swarm's floating IP to a server.
	AssignAddress(ctx context.Context, name string, server Server) error
	// SteerTraffic waits until the swarm's load balancer uses the servers that stay, and then until it has stopped using
	// the leaving servers. A port that only a leaving server serves is left alone, unless isVacated: its tasks have then
	// moved. A server that an earlier call has withdrawn, and that is no longer leaving, is used again.
	SteerTraffic(ctx context.Context, name string, leaving []Server, isVacated bool) error
	// Safeguard repairs [Inventory.Hazard], and turns the provider's deletion lock on or off. It replaces no server.
	Safeguard(ctx context.Context, name string, isLocked bool) error
	// SetKeys sets the public SSH keys of the servers that the provider starts by itself, and deletes the swarm's other
	// keys from the account. Each key is "TYPE BASE64", and there is at least one.
	SetKeys(ctx context.Context, name string, keys []string) error
	// Abandon prepares a swarm that has no running server for a restore at its address. Servers that are off leave
	// [Inventory.Servers], and their disks stay as resources with data. The purpose becomes [ForRestore].
	Abandon(ctx context.Context, name string) error
	// DeleteServer deletes a server with its disk, despite the deletion lock. No other server takes its place.
	DeleteServer(ctx context.Context, name string, server Server) error
	// RecordSize stores the numbers of servers, where the provider keeps such numbers. It fails rather than let the
	// provider choose a server to delete.
	RecordSize(ctx context.Context, name string, size Size) error
	// Remove deletes all that the account has of a swarm, despite the deletion lock, and waits until it is gone. It sets
	// [Inventory.IsBeingRemoved] no later than it deletes the managers.
	Remove(ctx context.Context, name string) error
}

// Role is a node's role in the swarm.
type Role string

// The values of [Role].
const (
	Manager Role = "manager"
	Worker  Role = "worker"
)

// Roles lists the roles in the order in which their servers are created.
var Roles = []Role{Manager, Worker}

// Size is the number of servers in each role.
type Size map[Role]int

// Purpose is why a swarm was created. It is empty for an ordinary swarm.
type Purpose string

// The values of [Purpose].
const (
	ForRestore Purpose = "restore"
	ForDrill   Purpose = "drill"
)

// The labels of a server with which one run of a command informs the next.
const (
	// LabelReplaces holds the name of the server that this server was bought to replace.
	LabelReplaces = "shoal-replaces"
	// LabelOneTimeKey holds the host key from the server's user data, until that key is replaced. LabelHostKey holds
	// the key that replaces it. See [EncodeHostKey].
	LabelOneTimeKey = "shoal-one-time-key"
	LabelHostKey    = "shoal-host-key"
)

// State is how far a server is in its life.
type State string

// The values of [State].
const (
	Starting State = "starting"
	Running  State = "running"
	Off      State = "off"
	Deleting State = "deleting"
)

// Server is a virtual machine of a swarm.
type Server struct {
	// ID is never reused. The server's node has it as the engine label shoal.instance.
	ID   string
	Name string
	Role Role
	Type string
	// Arch is a GOARCH.
	Arch  string
	Zone  string
	State State
	// Address is the public IP address, at which User logs in over SSH.
	Address string
	User    string
	Created time.Time
	// Monthly is the price, or 0 if the provider does not tell it.
	Monthly float64           `json:",omitempty"`
	Labels  map[string]string `json:",omitempty"`
}

// Inventory is what an account has of one swarm.
type Inventory struct {
	// Exists reports whether the account has anything of the swarm, even if only a leftover.
	Exists bool
	// IsBeingRemoved means that a removal has begun, so the swarm can only be removed.
	IsBeingRemoved bool
	Purpose        Purpose
	Location       string
	// Address is the IP address or host name at which clients reach the swarm.
	Address string
	// HasFloatingIP means that Address leads to one server, whose ID is AddressHolder.
	HasFloatingIP bool
	AddressHolder string
	// JoinsItself means that servers install Shoal, form the swarm and leave it without the client.
	JoinsItself bool
	// IsLocked means that the provider's deletion lock is on for at least a part of the swarm, and IsFullyLocked that it
	// is on for all parts.
	IsLocked, IsFullyLocked bool
	// HasServed means that the swarm is known to have been complete once, so it is lost if it has no servers.
	HasServed bool
	// Keys holds the public SSH keys that the provider gives to every new server.
	Keys []string
	// Hazard is a sentence on how the provider could delete data by itself, or empty.
	Hazard string
	// Servers is sorted with the oldest first.
	Servers []Server
	// Others lists the swarm's resources that are not servers.
	Others   []Resource
	Currency string
}

// Resource is a part of a swarm that is not a server.
type Resource struct {
	Description string
	Monthly     float64 `json:",omitempty"`
	// HasData marks what is left of a lost server, such as its disk. DeleteWith is the command of the provider's own
	// client that deletes only this resource.
	HasData    bool   `json:",omitempty"`
	DeleteWith string `json:",omitempty"`
}

// Live returns the servers that are not being deleted.
func (inv Inventory) Live() []Server {
	return slices.DeleteFunc(slices.Clone(inv.Servers), func(s Server) bool { return s.State == Deleting })
}

// ListKept returns what is left of lost servers.
func (inv Inventory) ListKept() []Resource {
	return slices.DeleteFunc(slices.Clone(inv.Others), func(r Resource) bool { return !r.HasData })
}

// listActive returns the servers that may be running the swarm's tasks, as far as the provider knows. That leaves out a
// new server that has not joined.
func (inv Inventory) listActive() []Server {
	return slices.DeleteFunc(inv.Live(), func(s Server) bool { return s.State == Off || inv.isNew(s) })
}

// isNew reports whether a server is known not to have joined a swarm yet.
func (inv Inventory) isNew(s Server) bool {
	return s.Labels[LabelOneTimeKey] != "" || (inv.JoinsItself && s.State == Starting)
}

// isLost reports whether the swarm has its address, but no server that could be running it.
func (inv Inventory) isLost() bool { return inv.Address != "" && len(inv.listActive()) == 0 }

// listOff returns the servers that are off.
func (inv Inventory) listOff() []Server {
	return slices.DeleteFunc(inv.Live(), func(s Server) bool { return s.State != Off })
}

// Find returns the live server with this name.
func (inv Inventory) Find(name string) (Server, bool) {
	return findServer(inv.Live(), func(s Server) bool { return s.Name == name })
}

// Successor returns the live server that was bought to replace the named server.
func (inv Inventory) Successor(name string) (Server, bool) {
	return findServer(inv.Live(), func(s Server) bool { return s.Labels[LabelReplaces] == name })
}

func findServer(servers []Server, matches func(Server) bool) (Server, bool) {
	if i := slices.IndexFunc(servers, matches); i >= 0 {
		return servers[i], true
	}
	return Server{}, false
}

// Size counts the live servers.
func (inv Inventory) Size() Size {
	size := Size{Manager: 0, Worker: 0}
	for _, s := range inv.Live() {
		size[s.Role]++
	}
	return size
}

// SettledSize counts the live servers, without the successors of unfinished replacements.
func (inv Inventory) SettledSize() Size {
	size := inv.Size()
	for _, s := range inv.Live() {
		if inv.isPendingSuccessor(s) {
			size[s.Role]--
		}
	}
	return size
}

func (inv Inventory) isPendingSuccessor(s Server) bool {
	_, hasPredecessor := inv.Find(s.Labels[LabelReplaces])
	return hasPredecessor
}

// Order asks for a swarm to have at least some servers.
type Order struct {
	Name    string
	Purpose Purpose
	// IsInPlace means that [Provider.Abandon] comes before the purchase, so servers that are off do not count.
	IsInPlace bool
	// Location is empty for the provider's choice. It counts only for a new swarm.
	Location string
	// Size is the least number of servers. It does not count if Replaces is set.
	Size Size
	// Replaces names a server that needs a successor in the same role.
	Replaces string
	// Types holds the types of new servers. A missing type is the provider's choice.
	Types map[Role]string
	// SSHKey is the user's public key, as a line of authorized_keys. Every server that the order adds admits it.
	SSHKey string
	// Parameters holds further parameters of a new CloudFormation stack.
	Parameters map[string]string
	// Archive is the release that servers install if they join by themselves.
	Archive []byte
}

// Additions returns how many servers the order adds to an inventory.
func (o Order) Additions(inv Inventory) Size {
	additions := Size{}
	if o.Replaces != "" {
		old, exists := inv.Find(o.Replaces)
		if _, isServed := inv.Successor(o.Replaces); exists && !isServed {
			additions[old.Role] = 1
		}
		return additions
	}

	size := inv.Size()
	if o.IsInPlace {
		for _, s := range inv.listOff() {
			size[s.Role]--
		}
	}

	for role, present := range size {
		if o.Size[role] > present {
			additions[role] = o.Size[role] - present
		}
	}
	return additions
}

// Quote describes what an order would create.
type Quote struct {
	Location string
	// Offers has an entry for each role that gets new servers.
	Offers map[Role]Offer
	Others []Resource
	// Notes holds sentences that the user should read before confirming.
	Notes    []string
	Currency string
	// NeedsRelease means that the new servers get the client's release.
	NeedsRelease bool
}

// Offer is a type of server in one location.
type Offer struct {
	Type     string
	Arch     string
	CPUs     int
	MemoryGB float64
	Monthly  float64
}

// namePattern fits a CloudFormation stack, a part of a bucket's name, a host name and a context.
var namePattern = regexp.MustCompile(`^[a-zA-Z][a-zA-Z0-9-]{0,38}[a-zA-Z0-9]$`)

// CheckName returns an error unless name can be a swarm's name.
func CheckName(name string) error {
	if !namePattern.MatchString(name) || name == "default" {
		return fmt.Errorf("invalid name %q: use 2 to 40 letters, digits and hyphens, begin with a\n"+
			"letter, and do not use \"default\"", name)
	}
	return nil
}
