// Package cluster defines the records of a swarm. The same Go values are replicated by Raft, kept in the store, sent
// to agents and, secrets aside, served by the Engine API; there is no conversion layer.
//
// The package also defines the order of task states and which specs are valid. It has no storage or clock, and no
// randomness except [NewID]. Of Shoal's packages it imports only pure ones.
//
// # Spec and state
//
// Every record has a spec part (desired) and a state part (observed or derived). They are versioned separately, so
// that a flood of status reports neither starves a planner nor makes a user's update "out of sequence".
// [Object.MergeState] alone defines which field belongs to which part.
//
// # Swarm time
//
// Many timestamps are in swarm time: the leader's clock, continued monotonically from the Raft log.
package cluster

import (
	"crypto/rand"

	"github.com/moby/moby/api/types/swarm"
)

// Kind names a kind of record.
type Kind string

// The kinds of record. Each has a row in kindTable.
const (
	KindSwarm     Kind = "swarm"     // exactly one: the swarm's settings
	KindNode      Kind = "node"      // a member
	KindService   Kind = "service"   // a workload that a user wants to run
	KindTask      Kind = "task"      // one attempt to run a replica of a service
	KindNetwork   Kind = "network"   // a swarm-wide network
	KindClaim     Kind = "claim"     // a unique name, port, address or slot
	KindAuthority Kind = "authority" // exactly one: the CA's key; never served by the API
	KindSecret    Kind = "secret"    // a secret's metadata
	KindConfig    Kind = "config"    // a file that services share
	// KindSecretData is a secret's payload. The API never serves it; it is sent only to nodes whose tasks use it.
	KindSecretData Kind = "secret-data"
	// KindUnlockKey is the autolock key, of which there is at most one. Any client of a manager's API can read it.
	KindUnlockKey Kind = "unlock-key"
	// KindCredentials is a service's registry credentials. The API never serves them.
	KindCredentials Kind = "credentials"
	// KindDNSZone is a DNS zone in which the swarm may change records.
	KindDNSZone Kind = "dns-zone"
	// KindEdge is the settings of the HTTP proxy, of which there is at most one.
	KindEdge Kind = "edge"
	// KindCertificate is a host name's certificate. Its key is sent only to nodes with the edge.
	KindCertificate Kind = "certificate"
	// KindImage is an image that is in no registry, and that nodes keep for the swarm.
	KindImage Kind = "image"
)

// The kinds of record for alerts.
const (
	KindAlert     Kind = "alert"      // a problem, present or past
	KindAlertRule Kind = "alert-rule" // when a problem counts as one
	KindReceiver  Kind = "receiver"   // where notices go
	KindSilence   Kind = "silence"    // holds notices back
	KindNotice    Kind = "notice"     // a message that is yet to be delivered
)

// Object is a record. Values in the store are immutable; call [Object.Clone] before modifying one.
type Object interface {
	// Kind returns the record's kind, which is constant per Go type.
	Kind() Kind
	// Key returns the record's ID, which is unique within its kind.
	Key() string
	// GetMeta returns the record's metadata. Meta.Version.Index is the version of the spec part: the index of the log
	// entry that wrote it, or 0 if the record is not stored yet.
	GetMeta() *swarm.Meta
	// GetStateVersion returns the corresponding version of the state part.
	GetStateVersion() *uint64
	// Clone returns a deep copy.
	Clone() Object
	// MergeState shallowly copies the state part of from, which must have the same type, into the receiver.
	MergeState(from Object)
}

// SingletonID is the ID of the only record of KindSwarm, KindAuthority, KindUnlockKey and KindEdge.
const SingletonID = "swarm"

// Swarm's IDs have 25 base-36 digits, or about 128 bits.
const (
	idDigits = "0123456789abcdefghijklmnopqrstuvwxyz"
	idLength = 25
)

// NewID returns a new random ID in Swarm's format: 25 characters of [0-9a-z].
func NewID() string {
	id := make([]byte, 0, idLength)
	var random [2 * idLength]byte
	for {
		_, _ = rand.Read(random[:]) // it never fails
		for _, b := range random {
			if int(b) >= 256/len(idDigits)*len(idDigits) {
				continue // avoid modulo bias
			}

			id = append(id, idDigits[int(b)%len(idDigits)])
			if len(id) == idLength {
				return string(id)
			}
		}
	}
}
