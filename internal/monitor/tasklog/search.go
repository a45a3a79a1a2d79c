package tasklog

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/lib/logquery"
)

// maxParallelNodes limits the pages that are on their way to a manager for one search.
const maxParallelNodes = 64

var errNodeDown = errors.New("it is down")

// Searcher runs on a manager and searches the logs of all nodes. It is safe for concurrent use.
type Searcher struct {
	// Nodes lists the swarm's nodes.
	Nodes func(ctx context.Context, filters map[string][]string) ([]swarm.Node, error)
	// NodeTransport returns a transport to a node's [Handler].
	NodeTransport func(ctx context.Context, nodeID string) (http.RoundTripper, error)
}

// SearchLogs emits a page of lines, newest first, and its summary. With req.Follow it goes on to emit new lines as they
// arrive, until ctx is done or emit fails. Calls of emit do not overlap.
func (s *Searcher) SearchLogs(ctx context.Context, req logquery.Request, emit func([]logquery.Message) error) error {
	q, err := logquery.Parse(req.Query...)
	if err != nil {
		return err
	}
	if req.Follow && (q.Until != math.MaxInt64 || !req.Before.IsZero()) {
		return errdefs.ErrInvalidArgument.WithMessage("follow does not work together with until or before")
	}

	var page logquery.Page
	tail := newTail(s, req, emit)
	missing, err := s.askAll(ctx, q, searchPath, req, func(node swarm.Node, resp searchResponse) {
		page.Merge(resp.Page, req.Limit)
		tail.starts[node.ID] = resp.Through
	})
	if err != nil {
		return err
	}

	summary := logquery.Message{Summary: &logquery.Summary{Before: page.Before, Missing: missing}}
	if err := emit(append(lineMessages(page.Lines), summary)); err != nil || !req.Follow {
		return err
	}

	return tail.run(ctx, q, missing)
}

func lineMessages(lines []logquery.Line) []logquery.Message {
	messages := make([]logquery.Message, len(lines))
	for i := range lines {
		messages[i].Line = &lines[i]
	}

	return messages
}

// ForgetLogs deletes the kept logs that a query names, on all nodes.
func (s *Searcher) ForgetLogs(ctx context.Context, query []string) (logquery.Forgotten, error) {
	var total logquery.Forgotten
	q, err := ParseWholeLogs(query)
	if err != nil {
		return total, err
	}

	missing, err := s.askAll(ctx, q, forgetPath, logquery.Request{Query: query}, func(_ swarm.Node, r searchResponse) {
		total.Bytes += r.Forgotten.Bytes
		total.Containers += r.Forgotten.Containers
	})
	total.Missing = missing
	return total, err
}

func nodeName(n swarm.Node) string { return cmp.Or(n.Description.Hostname, n.ID) }

func (s *Searcher) selectNodes(ctx context.Context, q *logquery.Query) ([]swarm.Node, error) {
	nodes, err := s.Nodes(ctx, nil)
	return slices.DeleteFunc(nodes, func(n swarm.Node) bool { return !q.SelectsNode(n.ID, nodeName(n)) }), err
}

// askAll sends a request to the nodes that q selects, and passes their responses to each, one at a time. It returns
// the nodes that failed, sorted by name.
func (s *Searcher) askAll(
	ctx context.Context,
	q *logquery.Query,
	path string,
	req logquery.Request,
	each func(swarm.Node, searchResponse),
) ([]logquery.Missing, error) {
	nodes, err := s.selectNodes(ctx, q)
	if err != nil {
		return nil, err
	}
	if len(nodes) == 0 {
		return nil, errdefs.ErrNotFound.WithMessage(
			fmt.Sprintf("no node matches '%s': see 'node ls'", strings.Join(req.Query, " ")))
	}

	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(maxParallelNodes)
	missing := []logquery.Missing{}
	for _, node := range nodes {
		group.Go(func() error {
			err := errNodeDown
			if node.Status.State != swarm.NodeStateDown {
				err = s.ask(ctx, node, path, searchRequest{Request: req}, func(resp searchResponse) {
					mu.Lock()
					defer mu.Unlock()
					each(node, resp)
				})
			}

			if err != nil {
				mu.Lock()
				defer mu.Unlock()
				missing = append(missing, logquery.Missing{Node: nodeName(node), Why: err.Error()})
			}

			return context.Cause(ctx)
		})
	}

	err = group.Wait()
	slices.SortFunc(missing, func(a, b logquery.Missing) int { return cmp.Compare(a.Node, b.Node) })
	return missing, err
}

// ask sends a request to a node and passes its responses to each. It gives up if the node is silent for openTimeout.
func (s *Searcher) ask(
	ctx context.Context,
	node swarm.Node,
	path string,
	req searchRequest,
	each func(searchResponse),
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	silence := time.AfterFunc(openTimeout, func() { cancel(fmt.Errorf("it did not answer within %s", openTimeout)) })
	defer silence.Stop()

	body, err := s.post(ctx, node.ID, path, req)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	defer body.Close()

	responses := bufio.NewScanner(body)
	responses.Buffer(nil, maxSearchResponseBytes)
	for responses.Scan() {
		var resp searchResponse
		if json.Unmarshal(responses.Bytes(), &resp) != nil {
			break
		}

		if path == searchPath && !resp.Page.Continues(req.Before) {
			return errors.New("its answer repeats an earlier page")
		}

		for i := range resp.Page.Lines {
			resp.Page.Lines[i].Node = nodeName(node)
		}

		silence.Stop() // a slow client is not the node's fault
		each(resp)
		silence.Reset(openTimeout)

		if resp.Error != "" {
			return remoteError(resp.Error)
		}
		if path != followPath {
			return nil
		}
	}

	return cmp.Or(context.Cause(ctx), errTruncated)
}

// post returns the body of a node's response. The caller must close it.
func (s *Searcher) post(ctx context.Context, nodeID, path string, req searchRequest) (io.ReadCloser, error) {
	transport, err := s.NodeTransport(ctx, nodeID)
	if err != nil {
		return nil, err
	}

	return postJSON(ctx, transport, path, req)
}

// ParseWholeLogs parses the query of a request to forget logs.
func ParseWholeLogs(query []string) (*logquery.Query, error) {
	q, err := logquery.Parse(query...)
	if err == nil && !q.NamesWholeLogs() {
		err = errdefs.ErrInvalidArgument.WithMessage("only whole logs can be forgotten: " +
			"give service:NAME, stack:NAME, task:NAME, node:NAME or stream:access, and no text, other stream or time")
	}
	return q, err
}
