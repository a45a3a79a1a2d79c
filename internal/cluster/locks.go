package cluster

import (
	"cmp"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/reach"
)

// KindLocks holds the stored locks of one stack.
const KindLocks Kind = "locks"

// AnyLockHolder is the ID of the [Locks] whose unlocked addresses hold for every stack and service.
const AnyLockHolder = "/"

// Locks holds what the services of a stack do not show: the locks that a change has touched, and the addresses that a
// person has unlocked in advance. A live check is a lock without any record.
type Locks struct {
	// ID is a result of [LockHolderOf], or [AnyLockHolder].
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	// Items has the oldest lock first.
	Items []Lock `json:",omitempty"`
	// Unlocked lists what the stack's next change may open.
	Unlocked []PendingUnlock `json:",omitempty"`
}

// PendingUnlock is an [Unlock] that waits for its change.
type PendingUnlock struct {
	Unlock
	// Accounts has the version of each account that gave its author a role. It is void once one of them has changed.
	Accounts map[string]uint64 `json:",omitempty"`
}

// Unlock is a person's word that an address may open.
type Unlock struct {
	Address string
	// IsByAdmin means that it also opens a bind address, and the locks of other stacks.
	IsByAdmin bool `json:",omitempty"`
}

// LockClass is a kind of check. Any check of its class satisfies a lock.
type LockClass string

// The values of [LockClass].
const (
	LockLogin   LockClass = "login"        // the team's sign-in, basic auth or forward auth
	LockNetwork LockClass = "IP allowlist" // of a route or a port, or a rule's ClientIP
	LockAddress LockClass = "bind address" // only the same or a narrower one satisfies it
	LockEgress  LockClass = "egress list"
)

// Lock is a check that a route, a port or a service has had.
type Lock struct {
	Class LockClass
	// Rule and Priority are those of a router. It has one lock for each Host, which is "" if the rule names none.
	Host     string `json:",omitempty"`
	Rule     string `json:",omitempty"`
	Priority int    `json:",omitempty"`
	// Ports is set for published ports. Its numbers are 0 if the swarm chooses them.
	Ports reach.PortRange `json:"Ports,omitzero"`
	// Target is the container's port, or the first of them. It is 0 if the image decides.
	Target uint32 `json:",omitempty"`
	// Owner is the service whose spec had the check, and Services are those behind it.
	Owner    string
	Services []string `json:",omitempty"`
	// Value is the bind address, allowlist or egress list, as in a label. It is "" for a route.
	Value      string          `json:",omitempty"`
	Exceptions []LockException `json:",omitempty"`
}

// LockException is a route or port that bypasses a lock and is allowed to: it was there before the lock, or a user has
// unlocked it.
type LockException struct {
	// Bypass is a scheme and a router's rule, an open path of the sign-in, or an address beside the lock's own. A host
	// name is followed by its router's rule, if that takes only some requests.
	Bypass  string `json:"Way"`
	Service string
	// IsBeside means that the bypass leads to the same port of a container by another address.
	IsBeside bool `json:",omitempty"`
	// IsPartial means that this other address admits only some requests or clients, as a route for one path does.
	IsPartial bool `json:",omitempty"`
}

// LockHolderOf returns the ID of the [Locks] for a service: its stack, or for a service without one a slash and its
// name.
func LockHolderOf(spec *swarm.ServiceSpec) string {
	return cmp.Or(spec.Labels[LabelStack], "/"+spec.Name)
}

// StackOfLockHolder returns the stack whose [Locks] have the ID, or "".
func StackOfLockHolder(id string) string {
	stack, _, _ := strings.Cut(id, "/")
	return stack
}

// Subject returns the stack or the service as the name.
func (l *Locks) Subject() (name, stack string) {
	return strings.TrimPrefix(l.ID, "/"), StackOfLockHolder(l.ID)
}

func (*Locks) Kind() Kind                 { return KindLocks }
func (l *Locks) Key() string              { return l.ID }
func (l *Locks) GetMeta() *swarm.Meta     { return &l.Meta }
func (l *Locks) GetStateVersion() *uint64 { return &l.StateVersion }
func (l *Locks) Clone() Object            { return deepCopy(l) }

// MergeState does nothing, because the record has no state part.
func (*Locks) MergeState(Object) {}
