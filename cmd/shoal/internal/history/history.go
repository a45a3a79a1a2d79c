// Package history extends `top` with --since, which shows past resource usage from the managers' history, and with
// --requests, which shows what the edge has counted.
package history

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
	"shoal.dev/shoal/internal/lib/usage"
)

var errNeedsSince = errors.New("--until, --sort and --measure need --since, such as --since 1h")

type options struct {
	since, until  string
	sort, measure string
	format        string
	name          string
	requests      bool
}

// AddFlags extends `top`, which must have --format already.
func AddFlags(root *cobra.Command, cli command.Cli) {
	top, _, err := root.Find([]string{"top"})
	if err != nil {
		return
	}

	var o options
	flags := top.Flags()
	flags.StringVar(&o.since, "since", "",
		"Show usage since this time (e.g. 22:00, 7d), for the swarm or for one service, node or task")
	flags.StringVar(&o.until, "until", "", "With --since: end of the range (default now)")
	flags.StringVar(&o.sort, "sort", "", "With --since: metric to sort by, such as cpu or sent (default memory)")
	flags.StringVar(&o.measure, "measure", "", "With --since: metric to draw (default: the metric of --sort)")
	flags.BoolVar(&o.requests, "requests", false,
		"Show HTTP requests, errors and latency, for all services or for one service")

	showPresent := top.RunE
	top.RunE = func(c *cobra.Command, args []string) error {
		isOurs := func(arg string) bool {
			return arg == "--requests" || arg == "--since" || strings.HasPrefix(arg, "--since=")
		}
		if !flags.Changed("since") && !o.requests && !slices.ContainsFunc(args, isOurs) {
			if o != (options{}) {
				return errNeedsSince
			}
			return showPresent(c, args)
		}

		// Flags after the first argument were left for ps.
		flags.SetInterspersed(true)
		if err := flags.Parse(args); err != nil {
			return err
		}
		if flags.NArg() > 1 && o.requests {
			return fmt.Errorf("top --requests takes one service, not %q", flags.Args())
		}
		if flags.NArg() > 1 {
			return fmt.Errorf("top --since takes one service, node or task, not %q", flags.Args())
		}

		o.name = flags.Arg(0)
		o.format, _ = flags.GetString("format")
		switch {
		case flags.Changed("since"):
			return run(c.Context(), cli, o)
		case o.until+o.sort+o.measure != "":
			return errNeedsSince
		}
		return showRequests(c.Context(), cli, o)
	}
}

// section is the part of the output for one kind of subject.
type section struct {
	kind        usage.Kind
	sort, drawn usage.Measure
	usage.Result
}

func (s *section) isEmpty() bool { return len(s.Series)+len(s.Kills) == 0 }

// planSections returns the kinds that have the chosen measures.
func planSections(o options) ([]*section, error) {
	kinds := []usage.Kind{usage.Services, usage.Nodes}
	if o.name != "" {
		kinds = append(kinds, usage.Tasks)
	}

	usual := "memory"
	if o.requests {
		kinds, usual = kinds[:1], usage.RequestRate.String()
	}

	var all []*section
	var errs error
	for _, kind := range kinds {
		sort, sortErr := kind.ParseMeasure(cmp.Or(o.sort, o.measure, usual))
		drawn, drawnErr := kind.ParseMeasure(cmp.Or(o.measure, o.sort, usual))
		if err := cmp.Or(sortErr, drawnErr); err != nil {
			errs = errors.Join(errs, err)
			continue
		}

		// Memory runs out at its peak, whereas CPU time adds up. Graphs must not hide the spikes of either.
		if sort == usage.Memory {
			sort = usage.MemoryPeak
		}
		switch drawn {
		case usage.CPU:
			drawn = usage.CPUPeak
		case usage.Memory:
			drawn = usage.MemoryPeak
		}

		all = append(all, &section{kind: kind, sort: sort, drawn: drawn})
	}

	if len(all) == 0 {
		return nil, errs
	}
	return all, nil
}

func run(ctx context.Context, cli command.Cli, o options) error {
	from, to, err := timespec.Range(o.since, o.until, time.Now())
	if err != nil {
		return err
	}

	planned, err := planSections(o)
	if err != nil {
		return err
	}

	var sections []*section
	for _, s := range planned {
		if err := s.fetch(ctx, cli, o.name, from, to); err != nil {
			return err
		}

		sections = append(sections, s)
		if s.kind == usage.Nodes && len(s.Series) > 0 {
			sections = slices.DeleteFunc(sections, func(s *section) bool { return o.name != "" && s.isEmpty() })
			break // no need to ask every node for tasks
		}
	}

	writeMissing(cli.Err(), sections)
	if !slices.ContainsFunc(sections, func(s *section) bool { return !s.isEmpty() }) {
		return nothingFound(o)
	}

	return printSections(cli, o, sections)
}

func nothingFound(o options) error {
	what := "nothing was measured in that time"
	if o.name != "" {
		what = fmt.Sprintf("no service, node or task %q had its %s measured in that time",
			o.name, cmp.Or(o.measure, o.sort, "usage"))
	}
	if o.requests {
		what = "no requests were counted in that time"
	}
	if o.requests && o.name != "" {
		what = fmt.Sprintf("no service %q had a route in that time", o.name)
	}
	return errors.New(what + "\nValues appear within 20 s, and are kept for 30 days (2 days for tasks)")
}

// fetch fills the section's result, sorted.
func (s *section) fetch(ctx context.Context, cli command.Cli, name string, from, to time.Time) error {
	query := url.Values{
		"of":      {string(s.kind)},
		"name":    {name},
		"measure": {s.drawn.String()},
		"points":  {strconv.Itoa(chartWidth)},
	}
	if s.sort.OfRequests() && s.sort != s.drawn { // a summary has requests only if they are asked for
		query.Add("measure", s.sort.String())
	}
	for key, t := range map[string]time.Time{"since": from, "until": to} {
		if !t.IsZero() {
			query.Set(key, t.Format(time.RFC3339))
		}
	}

	_, err := daemon.GetJSON(ctx, cli, shoalapi.PathMetrics+"?"+query.Encode(), &s.Result)

	largestFirst := func(a, b usage.Series) int { return cmp.Compare(b.Summary[s.sort], a.Summary[s.sort]) }
	slices.SortStableFunc(s.Series, largestFirst)
	return err
}

func printSections(cli command.Cli, o options, sections []*section) error {
	fields := map[usage.Kind]string{usage.Services: "Services", usage.Nodes: "Nodes", usage.Tasks: "Tasks"}
	results := map[string]usage.Result{}
	for _, s := range sections {
		results[fields[s.kind]] = s.Result
	}

	body, err := json.Marshal(results)
	if err != nil {
		return err
	}

	// Templates see what JSON shows, with measures by name.
	var generic any
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.UseNumber()
	if err := dec.Decode(&generic); err != nil {
		return err
	}

	text := func(w io.Writer) { writeReport(w, sections, o.name != "", time.Now()) }
	return daemon.Print(cli, o.format, body, text, generic)
}
