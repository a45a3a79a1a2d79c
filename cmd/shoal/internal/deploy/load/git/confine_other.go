//go:build !linux

package git

import (
	"errors"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// Confine fails: managers run on Linux.
func Confine([]shoalapi.GitRemote) error { return errors.ErrUnsupported }

// DropResolver fails like [Confine].
func DropResolver() error { return errors.ErrUnsupported }
