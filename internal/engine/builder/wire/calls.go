package wire

import (
	"errors"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine/containerd/images"
)

// CallKind is something that BuildKit's process needs of the daemon.
type CallKind int

// The kinds of calls.
const (
	CallRegistries CallKind = iota // the settings for registries, which a reload changes
	CallName                       // give Target the Name
	CallFence                      // the host name for the fenced build of Sessions
	CallBase                       // fetch the image Name for Platform, as a base of that build
	CallRetryBase                  // the same for a capped build without a fence; no Manifest if that does not help
	CallFoundBase                  // BuildKit itself has resolved such a base to Target
	CallSandbox                    // lend a network namespace to a step with the host name Name, until the call ends
	CallContext                    // send the uploaded context Name, in replies of which the last has no Data
)

// Call is a request to the daemon, which is canceled by the end of its connection.
type Call struct {
	Kind     CallKind
	Name     string
	Sessions []string
	Platform ocispec.Platform
	Target   ocispec.Descriptor
}

// Reply answers a [Call].
type Reply struct {
	Err        string
	Registries images.RegistryConfig
	Hostname   string
	Manifest   digest.Digest
	Data       []byte // a base's config, or a part of a context
}

// AsError returns the error that the reply carries, or nil.
func (r *Reply) AsError() error {
	if r.Err == "" {
		return nil
	}
	return errors.New(r.Err)
}
