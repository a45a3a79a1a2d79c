package httpapi

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"

	"github.com/moby/moby/api/types"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/logquery"
)

// LogSearch searches the logs of tasks on all nodes. Errors are as for [Control].
type LogSearch interface {
	// SearchLogs emits a page of lines and its summary and then, with req.Follow, new lines until ctx is done.
	SearchLogs(ctx context.Context, req logquery.Request, emit func([]logquery.Message) error) error
	// ForgetLogs deletes the kept logs that a query names.
	ForgetLogs(ctx context.Context, query []string) (logquery.Forgotten, error)
}

func (a *api) logSearchRoutes() []route {
	with := requireBackend(a.LogSearch != nil, "log search")
	return []route{
		get(shoalapi.PathLogs, with(a.searchLogs)).noTimeout().
			describe("searchLogs", "[Searches the logs](log-search.md#api) of all nodes").
			query(
				listParam("query", "A part of the search query"),
				intParam("limit", "The maximum number of lines"),
				textParam("before", "The previous page's `Before`"),
				boolParam("follow", "Continues with new lines"),
			).
			returnsLines(types.MediaTypeNDJSON, logquery.Message{}),
		del(shoalapi.PathLogs, with(a.forgetLogs)).onThisNode().previewable().
			describe("deleteLogs", "Deletes stored logs").
			query(listParam("query", "Selects the logs").required()).
			returns(logquery.Forgotten{}),
	}
}

func (c *call) logSearchRequest() (logquery.Request, error) {
	req := logquery.Request{Query: c.query["query"], Limit: logquery.DefaultLimit, Follow: c.queryBool("follow")}
	if s := c.query.Get("limit"); s != "" {
		n, err := strconv.Atoi(s)
		if err != nil || n < 0 || n > logquery.MaxLimit {
			return req, invalidArgument("invalid limit %q: give a number from 0 to %d", s, logquery.MaxLimit)
		}

		req.Limit = n
	}

	if err := req.Before.UnmarshalText([]byte(c.query.Get("before"))); err != nil {
		return req, invalidArgument("%s", err)
	}

	return req, nil
}

func (a *api) searchLogs(c *call) error {
	req, err := c.logSearchRequest()
	if err != nil {
		return err
	}

	view := visible.To(c.Context())
	req.Query, err = view.NarrowLogQuery(req.Query)
	if err != nil {
		return err
	}

	out := json.NewEncoder(c.w)
	return a.LogSearch.SearchLogs(c.Context(), req, func(messages []logquery.Message) error {
		c.w.Header().Set("Content-Type", types.MediaTypeNDJSON)
		for _, m := range view.LogMessages(messages) {
			if err := out.Encode(m); err != nil {
				return err
			}
		}

		c.w.Flush()
		return nil
	})
}

func (a *api) forgetLogs(c *call) error {
	result, err := a.LogSearch.ForgetLogs(c.Context(), c.query["query"])
	if err != nil {
		return err
	}

	return c.writeJSON(http.StatusOK, result)
}
