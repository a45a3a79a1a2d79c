package console

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/control/roles"
)

// viewTimeout bounds a view that calls the Engine API.
const viewTimeout = 5 * time.Second

func (s *Server) serveView(w http.ResponseWriter, r *http.Request) error {
	v, err := s.buildView(r.Context(), s.feed.current(0), r.PathValue("view"))
	if err != nil {
		return err
	}
	return writeJSON(w, r, v)
}

// buildView returns the named view. Only the status may differ between people with the same roles, and only it and
// "join" are built for each of them.
func (s *Server) buildView(ctx context.Context, o *observation, name string) (any, error) {
	r := s.newReader(ctx, o.swarm)
	if name == "status" {
		return s.buildStatus(r, o), nil
	}
	if o.err != nil {
		return nil, o.err
	}

	ctx, cancel := context.WithTimeout(ctx, viewTimeout)
	defer cancel()

	switch kind, arg, _ := strings.Cut(name, "/"); kind {
	case "overview":
		return r.Overview(), nil
	case "stack":
		return r.Stack(arg)
	case "source":
		return r.Source(arg)
	case "changes":
		return r.RevisionChanges(arg)
	case "values":
		return s.fetchValues(ctx, r, arg)
	case "deploy-key":
		return s.fetchDeployKey(ctx, r, arg)
	case "build-log":
		return s.fetchBuildLog(ctx, r, arg)
	case "config":
		return r.ConfigText(arg)
	case "service":
		return r.Service(arg)
	case "explain":
		return r.Explain(arg)
	case "task":
		return r.Task(arg)
	case "node":
		return r.Node(arg)
	case "requests":
		return s.fetchRequests(ctx, r, arg)
	case "canary":
		return s.fetchCanary(ctx, r, arg)
	case "sites":
		return r.Sites(), nil
	case "locks":
		return r.Locks(arg), nil
	case "volumes":
		return r.Volumes(), nil
	case "backups":
		return s.fetchBackups(ctx, r)
	case "progress":
		return s.buildProgress(ctx, r, arg == "sizes"), nil
	case "images":
		return r.Images(ctx)
	case "join":
		return s.buildJoin(ctx, r)
	case "activity":
		return r.Activity(arg), nil
	case "people":
		return s.buildPeople(ctx)
	case "alerts":
		return s.buildAlerts(ctx, r), nil
	}

	return nil, errdefs.ErrNotFound.WithMessage(fmt.Sprintf("there is no view %q: reload the page", name))
}

// buildJoin also inspects the swarm, because that is how the read of the join tokens gets into the audit log.
func (s *Server) buildJoin(ctx context.Context, r view.Reader) (*wire.Join, error) {
	join, err := r.Join()
	if err != nil {
		return nil, err
	}
	return join, s.engine().do(ctx, http.MethodGet, "/swarm", nil, nil)
}

func (s *Server) newReader(ctx context.Context, swarm *view.Swarm) view.Reader {
	p := personOf(ctx)
	return view.Reader{Swarm: swarm, Person: p, Allowed: func(stack string, names ...string) []string {
		return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
			if name == "shell" {
				return !p.May(roles.Deploy, stack)
			}
			return !p.May(s.actions[name].needs, stack)
		})
	}}
}

func (s *Server) buildStatus(r view.Reader, o *observation) *wire.Status {
	status := &wire.Status{
		Host:        s.cfg.Host,
		Version:     s.cfg.Version,
		Roles:       strings.Trim(fmt.Sprint(r.Person.Grants), "[]"),
		Admin:       r.Person.May(roles.Administer, ""),
		HasPassword: r.Person.Via == "password",
	}
	if status.HasPassword || r.Person.Via == "OIDC" {
		status.User = r.Person.Name
	}

	if o.err != nil {
		status.Unavailable = o.err.Error()
	} else {
		status.NoLeaderSince = r.NoLeaderSince
		r.CountInto(status)
	}
	return status
}
