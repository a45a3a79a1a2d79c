package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
	"shoal.dev/shoal/internal/lib/usage"
)

// Metrics reads the history of resource usage, and the edge's counts.
type Metrics interface {
	// Metrics returns InvalidArgument for a bad query, and Unavailable on a node that is no manager.
	Metrics(ctx context.Context, q usage.Query) (*usage.Result, error)
	// Requests returns the recent requests of a service, by its name or ID, or for "" those of all with a route.
	Requests(ctx context.Context, service string) (*shoalapi.Requests, error)
}

func (a *api) metricsRoutes() []route {
	with := requireBackend(a.Metrics != nil, "metrics")
	return []route{
		get(shoalapi.PathMetrics, with(a.queryMetrics)).
			describe("getMetrics", "Returns [past resource usage](metrics.md#api)").
			query(
				textParam("of", "`services` (the default), `nodes`, `canaries` or `tasks`"),
				textParam("name", "Selects an object by name or ID"),
				listParam("measure", "Selects metrics"),
				textParam("since", "The start, as a Unix time, an RFC 3339 time or a duration before now"),
				textParam("until", "The end, in the same formats"),
				textParam("step", "The minimum duration of a data point"),
				intParam("points", "The maximum number of data points"),
			).
			returns(usage.Result{}),
		get(shoalapi.PathRequests, with(a.listRequests)).
			describe("getRequests",
				"Returns [the last minute's requests](metrics.md#current-requests) by service and version").
			query(textParam("service", "Selects one service")).
			returns(shoalapi.Requests{}),
	}
}

func (a *api) listRequests(c *call) error {
	res, err := a.Metrics.Requests(c.Context(), c.query.Get("service"))
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, res)
}

func (a *api) queryMetrics(c *call) (err error) {
	q := usage.Query{
		Of:       cmp.Or(usage.Kind(c.query.Get("of")), usage.Services),
		Name:     c.query.Get("name"),
		Measures: strings.FieldsFunc(strings.Join(c.query["measure"], ","), func(r rune) bool { return r == ',' }),
	}

	q.Since, err = parseTime("since", c.query.Get("since"))
	if err != nil {
		return err
	}

	q.Until, err = parseTime("until", c.query.Get("until"))
	if err != nil {
		return err
	}

	q.Step, err = timespec.Duration(cmp.Or(c.query.Get("step"), "0"))
	if err != nil {
		return invalidArgument(`invalid value for "step": %q is not a duration, such as 5m`, c.query.Get("step"))
	}

	q.Points, err = strconv.Atoi(cmp.Or(c.query.Get("points"), "0"))
	if err != nil {
		return invalidArgument(`invalid value for "points": %q is not a number`, c.query.Get("points"))
	}

	res, err := a.Metrics.Metrics(c.Context(), q)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, res)
}
