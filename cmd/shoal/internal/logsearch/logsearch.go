// Package logsearch implements `logs --swarm`. It turns arguments into a query, fetches pages from a manager and prints
// them. The nodes decide which lines match.
package logsearch

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/logquery"
	"shoal.dev/shoal/internal/lib/timespec"
)

// The exit codes are grep's.
const (
	exitNoMatch = 1
	exitTrouble = 2
)

const help = `Fetch the logs of a container

With --swarm, search the logs of all tasks on all nodes, including removed
ones, and show the newest 100 lines that match all of the arguments:

  7f3a9c            a whole word, in any case
  "timed out"       exact text; '"time"' also matches within words
  '/5\d\d [0-9]+/'  a regular expression
  status=502        a field of a JSON line, or this text
  service:shop_*    also stack:, task:, node: and stream:stderr
  stream:access     the edge's requests instead; stream:all for both
  -- -health        lines without the term

The exit code is 0 if lines were found, 1 if there are none, and 2 if the
search failed, or found none while a node was missing.`

type options struct {
	swarm  bool
	forget bool
	format string
	query  []string
}

// AddCommands adds --swarm to docker/cli's `logs` commands under root.
func AddCommands(root *cobra.Command, dockerCLI command.Cli) {
	for _, path := range []string{"logs", "container logs"} {
		if c, _, err := root.Find(strings.Fields(path)); err == nil && c != root {
			extendLogs(c, dockerCLI)
		}
	}
}

func extendLogs(c *cobra.Command, dockerCLI command.Cli) {
	var o options
	c.Long = help
	c.Flags().BoolVar(&o.swarm, "swarm", false, "Search the logs of all tasks of the swarm")
	c.Flags().BoolVar(&o.forget, "forget", false, "With --swarm, delete the stored logs of a service, stack or task")
	c.Flags().StringVar(&o.format, "format", "", "With --swarm, format each line: 'json' or a Go template")

	checkArgs, run := c.Args, c.RunE
	c.Args = func(c *cobra.Command, args []string) error {
		switch {
		case o.swarm:
			var err error
			o.query, err = buildQuery(args, flagValue(c, "since"), flagValue(c, "until"), time.Now())
			return withExitCode(c, err)
		case o.forget || o.format != "":
			return errors.New("--forget and --format need --swarm")
		}

		return checkArgs(c, args)
	}

	c.RunE = func(c *cobra.Command, args []string) error {
		if !o.swarm {
			return run(c, args)
		}

		return withExitCode(c, o.run(c, dockerCLI))
	}

	c.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		if o.swarm && strings.HasPrefix(err.Error(), "unknown shorthand flag") {
			err = fmt.Errorf("%w: to exclude a term, put -- before it", err)
		}

		return c.Parent().FlagErrorFunc()(c, err)
	})
}

func flagValue(c *cobra.Command, name string) string { return c.Flag(name).Value.String() }

// withExitCode keeps a failure from exiting like a search without matches.
func withExitCode(c *cobra.Command, err error) error {
	if err == nil || c.Context().Err() != nil || errors.As(err, new(cli.StatusError)) {
		return err
	}

	return cli.StatusError{Status: err.Error(), StatusCode: exitTrouble}
}

func (o options) run(c *cobra.Command, dockerCLI command.Cli) (err error) {
	follow := flagValue(c, "follow") == "true"
	hasTail := c.Flag("tail").Changed
	switch {
	case flagValue(c, "details") == "true":
		return errors.New("--details does not work with --swarm: use --format json")
	case o.forget && (follow || hasTail || o.format != ""):
		return errors.New("--forget deletes whole logs, and takes no --follow, --tail or --format")
	case o.forget:
		return forget(c.Context(), dockerCLI, o.query)
	}

	s := &search{query: o.query, tail: logquery.DefaultLimit, follow: follow}
	s.hintAtMore = !hasTail && !follow
	s.out, s.err = dockerCLI.Out(), dockerCLI.Err()
	s.get = func(params url.Values) (*http.Response, error) {
		return daemon.Do(c.Context(), dockerCLI, http.MethodGet, shoalapi.PathLogs+"?"+params.Encode(), "", nil)
	}

	if hasTail {
		s.tail, err = parseTail(flagValue(c, "tail"))
		if err != nil {
			return err
		}
	}

	s.format, err = newFormatter(o.format)
	if err != nil {
		return err
	}

	err = s.run()
	if status, ok := errors.AsType[cli.StatusError](err); ok && status.StatusCode == exitNoMatch {
		hints := slices.Concat(hintAtServices(c.Context(), dockerCLI, o.query),
			hintAtAccessLog(c.Context(), dockerCLI, o.query))
		for _, hint := range hints {
			fmt.Fprintln(s.err, "No match:", printable(hint))
		}
	}
	return err
}

// hintAtServices says if the query's services and stacks do not exist. That is no error, for logs outlive them.
func hintAtServices(ctx context.Context, dockerCLI command.Cli, query []string) []string {
	q, err := logquery.Parse(query...)
	if err != nil || q.SelectsService("", "") || q.SelectsService(logquery.NoService, "") {
		return nil
	}

	services, err := dockerCLI.Client().ServiceList(ctx, client.ServiceListOptions{})
	isSelected := func(s swarm.Service) bool { return q.SelectsService(s.Spec.Name, s.Spec.Labels[cluster.LabelStack]) }
	if err != nil || slices.ContainsFunc(services.Items, isSelected) {
		return nil
	}
	return []string{"the query names no service that exists now: see 'shoal service ls'"}
}

func asksForAccessLog(query []string) bool {
	q, err := logquery.Parse(query...)
	return err == nil && q.SelectsStream(logquery.Access)
}

// hintAtAccessLog says if the query asks for requests that the edge does not log.
func hintAtAccessLog(ctx context.Context, dockerCLI command.Cli, query []string) []string {
	if !asksForAccessLog(query) {
		return nil
	}

	var edge cluster.EdgeStatus
	_, err := daemon.GetJSON(ctx, dockerCLI, shoalapi.PathEdge, &edge)
	switch mode := edge.Spec.AccessLog; {
	case err != nil || mode == httproute.LogAll:
		return nil
	case !edge.Enabled:
		return []string{"only the edge logs requests, and it is not enabled"}
	case edge.Spec.Email == "": // only an admin gets the settings
		return []string{"the access log may be off: see the service label " + cluster.LabelAccessLog}
	case mode == httproute.LogErrors:
		return []string{"the edge logs only errors: see 'shoal edge enable --help'"}
	}
	return []string{"the access log is off: run 'shoal edge enable --access-log all'"}
}

func parseTail(s string) (int, error) {
	n, err := strconv.Atoi(s)
	switch {
	case strings.EqualFold(s, "all"), err == nil && n < 0:
		return math.MaxInt, nil
	case err != nil:
		return 0, fmt.Errorf(`invalid --tail %q: give a number of lines, or "all"`, s)
	}

	return n, nil
}

// buildQuery returns the terms for the arguments and flags. It resolves times, which are in the client's zone and must
// not move between pages.
func buildQuery(args []string, since, until string, now time.Time) ([]string, error) {
	var query []string
	times := map[string]*string{"since": &since, "until": &until}
	for _, arg := range args {
		for _, term := range logquery.TermsOfArgument(arg) {
			key, value, _ := strings.Cut(term, ":")
			bound := times[strings.ToLower(key)]
			switch {
			case bound == nil || value == "":
				query = append(query, term)
			case *bound != "":
				return nil, fmt.Errorf("invalid term '%s': %s is given twice", term, key)
			default:
				*bound = value
			}
		}
	}

	from, to, err := timespec.Range(since, until, now)
	if err != nil {
		return nil, err
	}

	if !from.IsZero() {
		query = append(query, "since:"+from.Format(time.RFC3339Nano))
	}

	if !to.IsZero() {
		query = append(query, "until:"+to.Format(time.RFC3339Nano))
	}

	_, err = logquery.Parse(query...)
	return query, err
}

func forget(ctx context.Context, dockerCLI command.Cli, query []string) error {
	var result logquery.Forgotten
	path := shoalapi.PathLogs + "?" + url.Values{"query": query}.Encode()
	if _, err := daemon.DoJSON(ctx, dockerCLI, http.MethodDelete, path, 1<<20, &result); err != nil {
		return err
	}

	fmt.Fprintln(dockerCLI.Out(), "Total reclaimed space:", units.HumanSize(float64(result.Bytes)))
	if result.Containers > 0 {
		fmt.Fprintf(dockerCLI.Err(),
			"WARNING: existing containers (%d) keep their logs: repeat this once they are gone\n", result.Containers)
	}

	var errs []error
	for _, m := range result.Missing {
		errs = append(errs, fmt.Errorf("%s still has its logs: %s", printable(m.Node), printable(m.Why)))
	}

	return errors.Join(errs...)
}
