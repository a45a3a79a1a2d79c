package stack

import (
	"context"
	"os"
	"path/filepath"

	"github.com/docker/cli/cli/config"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"shoal.dev/shoal/cmd/shoal/internal/secretcommand"
)

// commandsFlag is --run-commands. It also carries the secrets' values from the plan of `stack deploy --plan` to its
// deploy, which thus sends what the user has confirmed.
type commandsFlag struct {
	pflag.Value
	planned map[string][]byte
}

// addCommandFlags adds the flags of runSecretCommands.
func addCommandFlags(flags *pflag.FlagSet) {
	flags.Bool("run-commands", false, "Run the x-command of secrets without asking")
	f := flags.Lookup("run-commands")
	f.Value = &commandsFlag{Value: f.Value}
}

// runSecretCommands gives the secrets that come from a command their content.
func (d *deployment) runSecretCommands(ctx context.Context) (err error) {
	flag := d.flags.Lookup("run-commands").Value.(*commandsFlag)
	values := flag.planned
	flag.planned = nil

	if values == nil {
		runner := secretcommand.Runner{
			AllowAll:   isSet(d.flags, "run-commands"),
			AllowedDir: filepath.Join(config.Dir(), "allowed-commands"),
			Stderr:     os.Stderr, // a dry run hides the streams of d.cli
		}
		if term.IsTerminal(int(os.Stdin.Fd())) {
			runner.Terminal = os.Stdin
		}

		values, err = runner.Run(ctx, d.stack.SecretCommands())
		if err != nil {
			return err
		}
	}

	if d.isDryRun {
		flag.planned = values
	}
	for _, c := range d.stack.SecretCommands() {
		d.stack.SetSecret(c.Secret, values[c.Secret])
	}

	return nil
}
