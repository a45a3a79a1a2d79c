package daemon

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// verdictsTimeout keeps a command from waiting long for what it can do without.
const verdictsTimeout = 5 * time.Second

// FetchVerdicts returns the verdicts on the services of a stack or, if that is "", on all. It returns nothing if the
// manager does not answer, or has no leader to confirm them.
func FetchVerdicts(ctx context.Context, cli command.Cli, stack string) (verdicts []shoalapi.Verdict) {
	ctx, cancel := context.WithTimeout(ctx, verdictsTimeout)
	defer cancel()

	ctx, staleWarning := RecordStale(ctx)
	path := shoalapi.PathVerdicts + "?stack=" + url.QueryEscape(stack)
	_, err := GetJSON(ctx, cli, path, &verdicts)
	if err != nil || staleWarning.Load() != nil {
		return nil
	}
	return verdicts
}

// WarnOfProblem prints the problem of a verdict to stderr, if it has one.
func WarnOfProblem(streams command.Streams, v shoalapi.Verdict) {
	if v.Problem != "" {
		warning := Printable("WARNING: service " + v.Name + " " + v.DescribeProblem())
		fmt.Fprintln(streams.Err(), text.Fill(strings.SplitAfter(warning, " "), "", "  "))
	}
}
