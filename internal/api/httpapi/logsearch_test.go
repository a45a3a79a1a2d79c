package httpapi_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/lib/logquery"
)

// echoSearch finds one line, which describes the request.
type echoSearch struct{}

func (echoSearch) SearchLogs(_ context.Context, req logquery.Request, emit func([]logquery.Message) error) error {
	return emit([]logquery.Message{{Line: &logquery.Line{Text: fmt.Sprint(req)}},
		{Summary: &logquery.Summary{Before: req.Before}}})
}

func (echoSearch) ForgetLogs(_ context.Context, query []string) (logquery.Forgotten, error) {
	return logquery.Forgotten{Bytes: int64(len(query))}, nil
}

func TestLogSearch(t *testing.T) {
	h := httpapi.New(httpapi.Config{LogSearch: echoSearch{}, Log: slog.New(slog.DiscardHandler)})
	for _, c := range []struct {
		method, params string
		status         int
		want           string
	}{
		{"GET", "query=a&query=b&follow=1", 200, "{[a b] 100  true}"},
		{"GET", "before=7.0.t", 200, "}\n" + `{"Before":"7.0.t"`},
		{"GET", "limit=5001", 400, "from 0 to 5000"},
		{"GET", "before=monday", 400, "invalid cursor"},
		{"DELETE", "query=service:a", 200, `"Bytes":1`},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(c.method, "/shoal/v1/logs?"+c.params, nil))
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s %s: %d %s", c.method, c.params, w.Code, w.Body)
		}
	}
}
