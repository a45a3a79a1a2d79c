package console

import (
	"context"
	"net/http"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// fetchRequests returns what the edges have counted for a service or, with "", for all that the person sees.
func (s *Server) fetchRequests(ctx context.Context, r view.Reader, service string) (*shoalapi.Requests, error) {
	path := shoalapi.PathRequests
	if service != "" {
		svc, err := r.FindService(service)
		if err != nil {
			return nil, err
		}
		path += "?service=" + svc.ID
	}

	if len(r.Person.Grants) == 0 {
		return nil, r.Person.Check(roles.See, "")
	}

	var out shoalapi.Requests
	return &out, s.engine().do(ctx, http.MethodGet, path, nil, &out)
}

// fetchCanary returns the leader's counts for a service's canaries, or nil if it has none.
func (s *Server) fetchCanary(ctx context.Context, r view.Reader, service string) (*cluster.CanaryProgress, error) {
	svc, err := r.FindService(service)
	if err != nil {
		return nil, err
	}

	var out *cluster.CanaryProgress
	err = s.engine().do(ctx, http.MethodGet, shoalapi.PathServiceCanary.For(svc.ID), nil, &out)
	return out, err
}

// promoteCanaries refuses a trial other than the one whose counts the user has seen.
func promoteCanaries(ctx context.Context, c *call) (string, error) {
	svc, _ := store.Get[*cluster.Service](c.base.Records, c.target.id)
	seen, _ := time.Parse(time.RFC3339Nano, c.input.Basis) // no trial has the zero time
	if svc.InCanaryPhase() && !svc.Canary.StartedAt.Equal(seen) {
		return "", errdefs.ErrConflict.WithMessage("service " + c.target.name +
			" was updated again, so nothing was promoted: look at its new canaries first")
	}

	err := c.api.do(ctx, http.MethodPost, shoalapi.PathServicePromote.For(c.target.id), nil, nil)
	return "Promoted the canaries of " + c.target.name, err
}
