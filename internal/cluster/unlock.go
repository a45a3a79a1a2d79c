package cluster

import (
	"fmt"

	"github.com/moby/moby/api/types/swarm"
)

// UnlockKey holds the key that managers need after a restart while autolock is on. There is at most one. The record
// is kept when autolock is turned off, so that its version shows whether a manager's disk reflects that change.
type UnlockKey struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`
	// Bytes is the key (see pki.NewUnlockKey), or empty if autolock is off.
	Bytes []byte `json:",omitempty"`
}

func (*UnlockKey) Kind() Kind                 { return KindUnlockKey }
func (*UnlockKey) Key() string                { return SingletonID }
func (k *UnlockKey) GetMeta() *swarm.Meta     { return &k.Meta }
func (k *UnlockKey) GetStateVersion() *uint64 { return &k.StateVersion }
func (k *UnlockKey) Clone() Object            { return deepCopy(k) }

// MergeState does nothing, because the record has no state part.
func (*UnlockKey) MergeState(Object) {}

// String describes the record without revealing the key.
func (k *UnlockKey) String() string { return fmt.Sprintf("unlock-key (%d bytes)", len(k.Bytes)) }

// GoString keeps the key out of %#v.
func (k *UnlockKey) GoString() string { return k.String() }
