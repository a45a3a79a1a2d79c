package imageshare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/order"
)

// maxParallelBlobs is the number of blobs that a transfer reads at a time.
const maxParallelBlobs = 3

// transfer implements [engine.Transfer].
type transfer struct {
	node  *Node
	fetch engine.Fetch
	key   string // see lineKey

	// lifetime ends the sources' links, and connections counts their goroutines.
	lifetime    context.Context
	cancel      context.CancelFunc
	connections sync.WaitGroup

	askOnce sync.Once // sets the next three fields
	inLine  bool
	sources []*source
	askErr  error

	slots chan struct{} // semaphore of maxParallelBlobs

	mu         sync.Mutex // also guards some fields of each source
	progressAt time.Time
}

// Begin implements [engine.Peers].
func (n *Node) Begin(ctx context.Context, f engine.Fetch) engine.Transfer {
	t := &transfer{
		node:       n,
		fetch:      f,
		key:        lineKey(f.Image.Ref),
		slots:      make(chan struct{}, maxParallelBlobs),
		progressAt: time.Now(),
	}
	t.lifetime, t.cancel = context.WithCancel(ctx)

	n.mu.Lock()
	defer n.mu.Unlock()

	n.transfers[t] = true
	return t
}

// askForSources gets the sources from the leader, and dials them all at once.
func (t *transfer) askForSources() {
	failures := t.node.recentFailures()
	avoid := slices.Collect(maps.Keys(failures))
	req := sourcesRequest{
		Ref:     t.fetch.Image.Ref,
		Service: t.fetch.Service,
		Proved:  t.fetch.Proved,
		Whole:   t.fetch.Whole,
		Avoid:   avoid[:min(len(avoid), maxAvoided)],
	}

	var resp sourcesResponse
	t.askErr = t.node.askLeader(t.lifetime, req.Ref, pathSources, req, &resp)
	t.inLine = t.askErr == nil

	for _, info := range resp.Sources {
		s := newSource(t, info, slices.Contains(avoid, info.NodeID))
		t.sources = append(t.sources, s)
		t.connections.Go(func() { s.keepConnected(t.lifetime) })
	}
}

// Open implements [engine.Transfer].
func (t *transfer) Open(ctx context.Context, blob digest.Digest, offset int64, lastResort bool) (engine.Blob, error) {
	t.askOnce.Do(t.askForSources)
	if t.askErr != nil {
		return nil, t.askErr
	}

	// Every source is tried directly before any through the relay.
	ways := []way{wayPreferred}
	if lastResort {
		ways = append(ways, wayDirect, wayRelay)
	}

	lacking := map[*source]bool{}
	for _, by := range ways {
		for _, s := range t.rankSources() {
			if lacking[s] || !s.isUsable(ctx, by) {
				continue
			}

			body, err := s.openBlob(ctx, by, blob, offset)
			switch {
			case err == nil:
				return body, nil
			case ctx.Err() != nil:
				return nil, context.Cause(ctx)
			case errors.Is(err, errLacksBlob):
				lacking[s] = true
			default:
				s.fail(by, err)
			}
		}
	}

	for s := range lacking {
		if lastResort && !s.info.Fetching { // it was said to have the image, so the next transfer is to get others
			t.node.noteFailure(s.info.NodeID, failure{})
		}
	}

	return nil, cmp.Or(context.Cause(ctx), t.explainFailure())
}

// rankSources returns the sources in the order in which the next blob asks them: the least used first, and the spares
// last, as the leader has ranked them.
func (t *transfer) rankSources() []*source {
	t.mu.Lock()
	defer t.mu.Unlock()

	ranked := slices.Clone(t.sources)
	slices.SortStableFunc(ranked, func(a, b *source) int {
		return cmp.Or(order.FalseFirst(a.info.Spare, b.info.Spare), cmp.Compare(a.turns, b.turns))
	})

	if len(ranked) > 0 && !ranked[0].info.Spare {
		ranked[0].turns++
	}
	return ranked
}

// explainFailure returns what became of each source.
func (t *transfer) explainFailure() error {
	t.mu.Lock()
	defer t.mu.Unlock()

	var reasons []string
	for _, s := range t.sources {
		reasons = append(reasons, fmt.Sprintf("%s: %v", s.info.Hostname, cmp.Or(s.relayErr, s.directErr, errLacksBlob)))
	}

	return errdefs.ErrUnavailable.WithMessage(fmt.Sprintf(
		"no node gives image %s (%s)", cluster.Repository(t.fetch.Image.Ref), strings.Join(reasons, "; ")))
}

// Progress implements [engine.Transfer].
func (t *transfer) Progress() { t.noteProgress(time.Now()) }

func (t *transfer) noteProgress(at time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.progressAt = order.Latest(t.progressAt, at)
}

func (t *transfer) lastProgress() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()

	return t.progressAt
}

// Stored implements [engine.Transfer].
func (t *transfer) Stored() {
	t.Progress()
	t.node.signalChange()
}

// End implements [engine.Transfer].
func (t *transfer) End(ok bool) {
	t.cancel()
	t.askOnce.Do(func() { t.askErr = context.Canceled })
	t.connections.Wait()

	n := t.node
	n.mu.Lock()
	delete(n.transfers, t)
	n.mu.Unlock()
	n.signalChange()

	if t.inLine {
		// If this is lost, the node's answer to the next grant corrects the line.
		ended := endedRequest{Ref: t.fetch.Image.Ref, OK: ok}
		go func() { _ = n.askLeader(n.lifetime, ended.Ref, pathEnded, ended, nil) }()
	}
}
