package tasklog

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"shoal.dev/shoal/internal/lib/logquery"
)

// queryStore remembers its last query.
type queryStore struct {
	Store
	query *logquery.Query
}

func (s *queryStore) Search(_ context.Context, q *logquery.Query, _ logquery.Cursor, _ int) (logquery.Page, error) {
	s.query = q
	return logquery.Page{}, nil
}

func (s *queryStore) Forget(_ context.Context, q *logquery.Query) (logquery.Forgotten, error) {
	s.query = q
	return logquery.Forgotten{}, nil
}

func TestWhichRequestsCoverTheAccessLog(t *testing.T) {
	for _, tt := range []struct {
		path, query string
		want        bool
	}{
		{searchPath, "service:web", false},
		{searchPath, "stream:access", true},
		{searchPath, "stream:all 9c1e", true},
		{forgetPath, "service:web", true},
		{forgetPath, "service:web -stream:access", false},
	} {
		req := logquery.Request{Query: []string{tt.query}, Limit: 1, Follow: true}
		sent, _ := json.Marshal(searchRequest{Request: req})

		store := &queryStore{}
		serveSearch(store, httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, tt.path, bytes.NewReader(sent)))
		if got := store.query.SelectsStream(logquery.Access); got != tt.want {
			t.Errorf("%+v: got %v", tt, got)
		}

		end := time.Unix(0, store.query.Until)
		if tt.want && tt.path == searchPath && time.Since(end) < logquery.AccessDelay {
			t.Errorf("%+v: the first page ends at %s, before which lines may still be on their way", tt, end)
		}
	}
}
