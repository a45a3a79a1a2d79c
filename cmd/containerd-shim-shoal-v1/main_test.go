package main

import (
	"testing"

	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go/features"
)

// After a downgrade, containerd runs the shim with -info, which must encode the runtime's features.
func TestFeaturesCanBeEncoded(t *testing.T) {
	_, err := typeurl.MarshalAny(&features.Features{})
	check(t, err)
}
