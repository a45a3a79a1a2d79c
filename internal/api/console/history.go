package console

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/logquery"
	"shoal.dev/shoal/internal/lib/usage"
)

// logBatchSize is how many bytes of log lines are sent together, if they are there.
const logBatchSize = 32 << 10

func (s *Server) serveMetrics(w http.ResponseWriter, r *http.Request) error {
	p := personOf(r.Context())
	if len(p.Grants) == 0 {
		return p.Check(roles.See, "")
	}

	var res usage.Result
	err := s.engine().do(r.Context(), http.MethodGet, shoalapi.PathMetrics+"?"+r.URL.Query().Encode(), nil, &res)
	if err != nil {
		return err
	}

	res.Series = slices.DeleteFunc(res.Series, func(s usage.Series) bool { return !p.May(roles.See, s.Stack) })
	res.Kills = slices.DeleteFunc(res.Kills, func(k usage.Kill) bool { return !p.May(roles.See, k.Stack) })
	return writeJSON(w, r, res)
}

func (s *Server) serveLogs(w http.ResponseWriter, r *http.Request) (err error) {
	p := personOf(r.Context())
	params := r.URL.Query()
	params["query"], err = narrowQuery(p, params["query"])
	if err != nil {
		return err
	}

	body, err := s.engine().open(r.Context(), http.MethodGet, shoalapi.PathLogs+"?"+params.Encode(), nil, http.Header{})
	if err != nil {
		return err
	}
	defer body.Close()

	w.Header().Set("Content-Type", "application/x-ndjson")
	if err := copyLogLines(w, bufio.NewReaderSize(body, logBatchSize), p); !errors.Is(err, io.EOF) {
		panic(http.ErrAbortHandler) // so that the page sees that the result is incomplete
	}
	return nil
}

// narrowQuery limits a search to the stacks that p may see. Dropping lines afterwards would not do: the cursor of the
// next page would still reveal which words another stack has logged.
func narrowQuery(p roles.Person, parts []string) ([]string, error) {
	if p.May(roles.See, "") || len(p.Grants) == 0 {
		return parts, p.Check(roles.See, "")
	}

	q, err := logquery.Parse(parts...)
	if err != nil {
		return nil, err
	}

	var granted []string
	for _, pattern := range p.StackPatterns() {
		granted = append(granted, strings.ToLower(pattern))
	}
	if len(q.StackPatterns()) == 0 {
		return append(parts, "stack:"+strings.Join(granted, ",")), nil
	}

	for _, asked := range q.StackPatterns() {
		covers := func(pattern string) bool {
			ok, _ := path.Match(pattern, asked)
			return ok && !strings.ContainsAny(asked, `[\`)
		}
		if !slices.ContainsFunc(granted, covers) {
			return nil, errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
				"%s may not search stack:%s, only stack:%s", p.Name, asked, strings.Join(granted, ",")))
		}
	}
	return parts, nil
}

// copyLogLines passes on the messages that p may see until it meets an error, such as io.EOF. Queries ignore case, so
// even a narrowed one may find others.
func copyLogLines(w http.ResponseWriter, in *bufio.Reader, p roles.Person) error {
	seesAll := p.May(roles.See, "")
	var batch []byte
	for {
		line, err := in.ReadBytes('\n')
		if err != nil {
			return err
		}

		var m logquery.Message
		if seesAll || json.Unmarshal(line, &m) == nil && (m.Line == nil || p.May(roles.See, m.Stack)) {
			batch = append(batch, line...)
		}

		if in.Buffered() == 0 || len(batch) >= logBatchSize {
			if err := writeNow(w, batch); err != nil {
				return err
			}
			batch = batch[:0]
		}
	}
}
