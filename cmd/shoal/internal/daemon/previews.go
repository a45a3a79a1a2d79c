package daemon

import (
	"context"
	"fmt"
	"net/http"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// WarnOfPreviews names the previews that lose a route or hold a dump, as those from before an upgrade may.
func WarnOfPreviews(ctx context.Context, cli command.Cli) {
	// An older daemon has no previews, and 'stack ls' repeats the warnings.
	var all []shoalapi.Preview
	_, _ = DoJSON(ctx, cli, http.MethodGet, shoalapi.PathPreviews, MaxLongResponse, &all)

	for _, p := range all {
		for _, warning := range p.Warnings {
			fmt.Fprintln(cli.Err(), "WARNING:", Printable(warning))
		}
	}
}
