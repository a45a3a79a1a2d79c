package cluster

import (
	"fmt"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/swarm"
)

// Credentials holds the registry credentials of the service with the same ID. The API never serves them; they are
// sent only to nodes with a task of the service, or to which its data is moving. The record has no state part.
type Credentials struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`
	// Auth holds X-Registry-Auth headers for the current image and, so that a rollback can pull, the previous one.
	// Keying them by [Repository] keeps them from reaching the wrong registry.
	Auth map[string]string `json:",omitempty"`
}

func (*Credentials) Kind() Kind                 { return KindCredentials }
func (c *Credentials) Key() string              { return c.ID }
func (c *Credentials) GetMeta() *swarm.Meta     { return &c.Meta }
func (c *Credentials) GetStateVersion() *uint64 { return &c.StateVersion }
func (c *Credentials) Clone() Object            { return deepCopy(c) }

// MergeState does nothing, because the record has no state part.
func (*Credentials) MergeState(Object) {}

// String describes the record without revealing the credentials.
func (c *Credentials) String() string {
	return fmt.Sprintf("credentials of service %s for %d repositories", c.ID, len(c.Auth))
}

// GoString keeps the credentials out of %#v.
func (c *Credentials) GoString() string { return c.String() }

// Repository returns an image's full repository name without tag or digest, such as docker.io/library/hello. It
// returns "" for an invalid reference.
func Repository(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return ""
	}
	return named.Name()
}

// Registry returns the host part of [Repository].
func Registry(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return ""
	}
	return reference.Domain(named)
}
