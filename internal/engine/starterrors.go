package engine

import (
	"fmt"

	"github.com/containerd/errdefs"
)

// The errors of a container that cannot start match these causes. Both are also InvalidArgument.
var (
	ErrNoProgram = fmt.Errorf("the command is missing or not executable: %w", errdefs.ErrInvalidArgument)
	ErrNoUser    = fmt.Errorf("the user or group is missing: %w", errdefs.ErrInvalidArgument)
)

// ErrNoManifest means that a registry lacks a tag or a digest. It is also NotFound, as are a missing platform and
// refused credentials.
var ErrNoManifest = fmt.Errorf("manifest unknown: %w", errdefs.ErrNotFound)
