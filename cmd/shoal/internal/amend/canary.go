package amend

import (
	"context"
	"errors"
	"io"
	"slices"

	servicecli "github.com/docker/cli/cli/command/service"
	"github.com/docker/cli/cli/streams"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/canary"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
)

// takeOverWait keeps docker/cli from waiting for a service that may have canaries. It would show neither their counts
// nor their failure, and would wait for ever for a promotion by hand. It reads the flag only after all its updates.
func (c *serviceClient) takeOverWait() {
	detach := c.flags.Lookup("detach").Value
	if detach.String() == "false" {
		c.ownsWait = detach.Set("true") == nil
	}
}

// awaitChanges waits for each changed service in docker/cli's place, and returns those that have converged.
func (c *Cli) awaitChanges(
	ctx context.Context, flags *pflag.FlagSet, api *serviceClient,
) (converged []string, _ error) {
	errs := []error{flags.Lookup("detach").Value.Set("false")}
	quiet, _ := flags.GetBool("quiet")
	out := c.Cli.Out()
	if quiet {
		out = streams.NewOut(io.Discard)
	}

	for _, id := range api.changed {
		if slices.Contains(api.withoutRun, id) {
			continue
		}

		goesOn, err := true, error(nil)
		hasCanaries := slices.Contains(api.withCanaries, id)
		if hasCanaries {
			printer := progress.New(out, c.Err())
			printer.CompleteAdvice(ctx)
			goesOn, err = canary.Follow(ctx, c.Cli, printer, id)
		}
		if !goesOn && err == nil && quiet {
			warn(c.Cli, []string{"the update waits for: shoal service promote " + id})
		}
		if goesOn && err == nil {
			err = servicecli.WaitOnService(ctx, c, id, quiet)
		}
		if goesOn && err == nil && hasCanaries {
			err = canary.CheckNotRolledBack(ctx, c.Cli, id)
		}

		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if goesOn && err == nil {
			converged = append(converged, id)
		}
		errs = append(errs, err)
	}

	return converged, errors.Join(errs...)
}
