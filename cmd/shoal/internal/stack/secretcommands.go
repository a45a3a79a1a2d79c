package stack

import (
	"context"
	"os"
	"path/filepath"

	"github.com/docker/cli/cli/config"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/secretcommand"
)

// addCommandFlags adds the flags of runSecretCommands.
func addCommandFlags(flags *pflag.FlagSet) {
	flags.Bool("run-commands", false, "Run the x-command of secrets without asking")
}

// runSecretCommands gives the secrets that come from a command their content.
func (d *deployment) runSecretCommands(ctx context.Context) error {
	runner := secretcommand.Runner{
		AllowAll:   isSet(d.flags, "run-commands"),
		AllowedDir: filepath.Join(config.Dir(), "allowed-commands"),
		Stderr:     os.Stderr, // a dry run hides the streams of d.cli
	}
	if term.IsTerminal(int(os.Stdin.Fd())) {
		runner.Terminal = os.Stdin
	}

	values, err := runner.Run(ctx, d.stack.SecretCommands())
	for secret, value := range values {
		d.stack.SetSecret(secret, value)
	}
	return err
}
