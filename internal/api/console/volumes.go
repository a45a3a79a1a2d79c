package console

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
)

const (
	// maxParallelNodes limits how many nodes are asked about their volumes at a time.
	maxParallelNodes = 32
	// maxVolumesAsked is how many IDs go into one request's URL.
	maxVolumesAsked = 200
)

// buildProgress asks the targets of moves what they have received or, with sizes, the homes what they hold. A home
// remembers a size for a hundred times as long as it took to measure, so asking often costs it little.
func (s *Server) buildProgress(ctx context.Context, r view.Reader, sizes bool) *wire.Progress {
	byNode := r.VolumesByTarget()
	figure := func(p cluster.VolumeProgress) int64 { return p.Received }
	if sizes {
		byNode = r.VolumesByHome()
		figure = func(p cluster.VolumeProgress) int64 { return p.Size }
	}

	out := &wire.Progress{Bytes: map[string]int64{}}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(maxParallelNodes)
	for node, volumes := range byNode {
		group.Go(func() error {
			var all []cluster.VolumeProgress
			for ids := range slices.Chunk(volumes, maxVolumesAsked) {
				all = append(all, s.fetchProgress(ctx, node, ids, sizes)...)
			}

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

// fetchProgress returns a node's figures on some volumes, or nothing if it does not give them. A node below feature
// level 4 gives those of all.
func (s *Server) fetchProgress(
	ctx context.Context,
	nodeID string,
	ids []string,
	sizes bool,
) (all []cluster.VolumeProgress) {
	query := url.Values{"id": ids}
	if sizes {
		query.Set("sizes", "1")
	}

	header := http.Header{shoalapi.HeaderNode: {nodeID}}
	body, err := s.engine().open(ctx, http.MethodGet, shoalapi.PathVolumeProgress+"?"+query.Encode(), nil, header)
	if err != nil {
		return nil
	}
	defer body.Close()

	_ = json.NewDecoder(body).Decode(&all) // the page does without
	return all
}

// fetchBackups returns the view "backups", which only admins get.
func (s *Server) fetchBackups(ctx context.Context, r view.Reader) (*shoalapi.BackupStatus, error) {
	if !r.Person.May(roles.Administer, "") {
		return nil, errdefs.ErrPermissionDenied.WithMessage("listing the swarm's backups requires the admin role")
	}

	status := &shoalapi.BackupStatus{}
	return status, s.engine().do(ctx, http.MethodGet, shoalapi.PathBackupStatus, nil, status)
}
