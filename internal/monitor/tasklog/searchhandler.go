package tasklog

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"shoal.dev/shoal/internal/lib/logquery"
)

// A node's routes for searches. Each takes a searchRequest and responds with searchResponses, one a line.
const (
	searchPath = "/tasklog/v1/search"
	followPath = "/tasklog/v1/follow"
	forgetPath = "/tasklog/v1/forget"
)

const (
	maxSearchRequestBytes = 64 << 10
	// maxSearchResponseBytes allows for a page in which every byte is escaped.
	maxSearchResponseBytes = 16 << 20
	// writeDelay is how long after its timestamp a line is assumed to be in its file.
	writeDelay = 100 * time.Millisecond
	// heartbeatInterval is how often a followed node responds without having lines.
	heartbeatInterval = time.Second
	// followLines limits the lines in one response while following.
	followLines = 100
)

// Store searches one node's logs; see package logstore.
type Store interface {
	Search(ctx context.Context, q *logquery.Query, before logquery.Cursor, limit int) (logquery.Page, error)
	Follow(ctx context.Context, q *logquery.Query, emit func(lines []logquery.Line, through time.Time) error) error
	Forget(ctx context.Context, q *logquery.Query) (logquery.Forgotten, error)
}

type searchRequest struct {
	logquery.Request
	From time.Time `json:",omitzero"` // where to start following
	// WholeQuery replaces Query. Only a manager of the release before sends it.
	WholeQuery []string `json:",omitempty"`
}

type searchResponse struct {
	Page      logquery.Page      `json:",omitzero"`
	Forgotten logquery.Forgotten `json:",omitzero"`
	// Through is the time, by the node's clock, before which all lines have been covered.
	Through time.Time `json:",omitzero"`
	Error   string    `json:",omitempty"` // the other fields hold what was done in spite of it
}

// serveSearch serves the routes for searches.
func serveSearch(store Store, w http.ResponseWriter, r *http.Request) {
	var req searchRequest
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxSearchRequestBytes)).Decode(&req); err != nil {
		http.Error(w, "reading a search: "+err.Error(), http.StatusBadRequest)
		return
	}

	if req.WholeQuery != nil {
		req.Query = req.WholeQuery
	}

	q, err := logquery.Parse(req.Query...)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	var resp searchResponse
	switch r.URL.Path {
	case searchPath:
		resp, err = searchStore(r.Context(), store, q, req.Request)
	case followPath:
		q.Since = max(q.Since, req.From.UnixNano())
		err = followStore(r.Context(), store, q, w)
	case forgetPath:
		q.IncludeAccess()
		resp.Forgotten, err = store.Forget(r.Context(), q)
	}

	if err != nil {
		resp.Error = err.Error()
	}

	_ = json.NewEncoder(w).Encode(resp) // fails only if the manager is gone
}

func searchStore(ctx context.Context, store Store, q *logquery.Query, req logquery.Request) (searchResponse, error) {
	through := time.Now().Add(-writeDelay)
	if q.SelectsStream(logquery.Access) {
		through = time.Now().Add(-logquery.AccessDelay)
	}
	if req.Limit <= 0 {
		return searchResponse{Through: through}, nil
	}

	if req.Follow {
		q.Until = through.UnixNano() - 1
	}

	page, err := store.Search(ctx, q, req.Before, min(req.Limit, logquery.MaxLimit))
	return searchResponse{Page: page, Through: through}, err
}

func followStore(ctx context.Context, store Store, q *logquery.Query, w http.ResponseWriter) error {
	out := json.NewEncoder(w)
	var lastHeartbeat time.Time
	return store.Follow(ctx, q, func(lines []logquery.Line, through time.Time) error {
		for chunk := range slices.Chunk(lines, followLines) {
			if err := out.Encode(searchResponse{Page: logquery.Page{Lines: chunk}}); err != nil {
				return err
			}
		}

		if time.Since(lastHeartbeat) >= heartbeatInterval {
			lastHeartbeat = time.Now()
			if err := out.Encode(searchResponse{Through: through}); err != nil {
				return err
			}
		}

		return http.NewResponseController(w).Flush()
	})
}
