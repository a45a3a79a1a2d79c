package history

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/usage"
)

const figureHeads = "TASKS\tREQ/S\tERRORS\tP50\tP95"

// showRequests prints the last minute's requests of all services, or of one by its versions.
func showRequests(ctx context.Context, cli command.Cli, o options) error {
	var res shoalapi.Requests
	path := shoalapi.PathRequests + "?" + url.Values{"service": {o.name}}.Encode()
	body, err := daemon.GetJSON(ctx, cli, path, &res)
	if err != nil {
		return err
	}

	for _, m := range res.Missing {
		fmt.Fprintf(cli.Err(), "WARNING: requests to %s are missing: %s\n",
			daemon.Printable(m.Node), daemon.Printable(m.Why))
	}
	if res.Seconds == 0 {
		return errors.New("no edge has reported requests in the last minute\nAfter a start, that takes up to 30 s")
	}

	text := func(w io.Writer) { writeRequests(w, res.Services, o.name != "") }
	return daemon.Print(cli, o.format, body, text, res)
}

func writeRequests(w io.Writer, services []shoalapi.ServiceRequests, byVersion bool) {
	tw := daemon.NewTable(w, 0)
	defer tw.Flush()

	if !byVersion {
		fmt.Fprintln(tw, "SERVICE\t"+figureHeads)
		for _, s := range services {
			fmt.Fprintf(tw, "%s\t%s\n", daemon.Printable(s.Name), formatFigures(s.RequestFigures))
		}
		return
	}

	fmt.Fprintln(tw, "VERSION\t"+figureHeads)
	for _, s := range services {
		for _, v := range s.Versions {
			fmt.Fprintf(tw, "%s\t%s\n", nameVersion(v, len(s.Versions) > 1), formatFigures(v.RequestFigures))
		}
	}
}

func nameVersion(v shoalapi.VersionRequests, hasOthers bool) string {
	switch name := daemon.Printable(v.Version); {
	case name == "":
		return "(no task)"
	case v.Canary:
		return name + " (canary)"
	case v.Current && hasOthers:
		return name + " (current)"
	default:
		return name
	}
}

func formatFigures(f shoalapi.RequestFigures) string {
	return strings.Join([]string{
		fmt.Sprint(f.Tasks),
		formatRequestValue(usage.RequestRate, f.PerSecond),
		formatRequestValue(usage.ErrorShare, f.ErrorShare),
		formatRequestValue(usage.P50, f.P50),
		formatRequestValue(usage.P95, f.P95),
	}, "\t")
}

// formatRequestValue prints a value of one of the [usage.RequestMeasures].
func formatRequestValue(m usage.Measure, v usage.Value) string {
	switch {
	case !v.Known():
		return "-"
	case m == usage.RequestRate:
		return formatSmall(float64(v))
	case m == usage.ErrorShare:
		return formatSmall(100*float64(v)) + " %"
	case v < 0.001: // the histogram cannot tell shorter times apart
		return "<1 ms"
	case v < 1:
		return fmt.Sprintf("%.0f ms", 1000*v)
	}
	return formatSmall(float64(v)) + " s"
}

// formatSmall prints a decimal below 10, and 0 only for nothing at all.
func formatSmall(v float64) string {
	switch {
	case v >= 10:
		return fmt.Sprintf("%.0f", v)
	case v > 0 && v < 0.05:
		return "<0.1"
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", v), ".0")
}
