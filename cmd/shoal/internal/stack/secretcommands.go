package stack

import (
	"context"

	"github.com/spf13/pflag"
)

// addCommandFlags adds the flags of runSecretCommands.
func addCommandFlags(*pflag.FlagSet) {}

// runSecretCommands gives the secrets that come from a command their content.
func (*deployment) runSecretCommands(context.Context) error { return nil }
