//go:build !linux

package takeover

import (
	"context"
	"errors"

	"github.com/docker/cli/cli/command"
)

func playPart(context.Context, command.Cli, string) error {
	return errors.New("--part is for a takeover's own containers")
}
