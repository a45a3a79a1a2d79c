//go:build !linux

package machines

import (
	"context"
	"errors"

	"github.com/docker/cli/cli/command"
)

func runSetup(context.Context, command.Cli, setupOptions) error {
	return errors.New("a node needs Linux; to set one up from here, run: shoal up USER@HOST")
}
