package console

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// maxParallelNodes limits how many nodes are asked about their volumes at a time.
const maxParallelNodes = 32

// buildProgress asks the targets of moves what they have received or, with sizes, the homes what they hold. A home
// remembers a size for a hundred times as long as it took to measure, so asking often costs it little.
func (s *Server) buildProgress(ctx context.Context, r view.Reader, sizes bool) *wire.Progress {
	byNode, query := r.VolumesByTarget(), ""
	figure := func(p cluster.VolumeProgress) int64 { return p.Received }
	if sizes {
		byNode, query = r.VolumesByHome(), "?sizes=1"
		figure = func(p cluster.VolumeProgress) int64 { return p.Size }
	}

	out := &wire.Progress{Bytes: map[string]int64{}}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(maxParallelNodes)
	for node, volumes := range byNode {
		group.Go(func() error {
			all := s.fetchProgress(ctx, node, query)

			mu.Lock()
			defer mu.Unlock()
			for _, p := range all {
				if slices.Contains(volumes, p.ID) {
					out.Bytes[p.ID] = figure(p)
				}
			}
			return nil
		})
	}

	_ = group.Wait() // none fails
	return out
}

// fetchProgress returns a node's figures on all its volumes, or nothing if it does not give them.
func (s *Server) fetchProgress(ctx context.Context, nodeID, query string) (all []cluster.VolumeProgress) {
	header := http.Header{shoalapi.HeaderNode: {nodeID}}
	body, err := s.engine().open(ctx, http.MethodGet, shoalapi.PathVolumeProgress+query, nil, header)
	if err != nil {
		return nil
	}
	defer body.Close()

	_ = json.NewDecoder(body).Decode(&all) // the page does without
	return all
}
