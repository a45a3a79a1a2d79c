package node

import (
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console"
	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// newConsole returns the web console, which is set up by its first request.
func (n *localNode) newConsole() http.Handler {
	server := sync.OnceValue(func() http.Handler {
		return console.New(console.Config{
			API:     n.admitFolderUses(n.routeToNodes(n.localAPI())),
			DryRuns: n.dryRuns,
			Observe: n.observeSwarm,
			Client:  n.cfg.ClientPath,
			TempDir: n.cfg.ExecRoot,
			Host:    hostname(),
			Version: n.version,
		})
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { server().ServeHTTP(w, r) })
}

// routeToConsole serves the console's path of the Engine API, and the rest with next.
func (n *localNode) routeToConsole(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, shoalapi.PathConsole+"/") {
			http.StripPrefix(shoalapi.PathConsole, n.console).ServeHTTP(w, r)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func (n *localNode) observeSwarm() (*view.Swarm, error) {
	var reason string
	switch m := n.manager(); {
	case m != nil && m.Store().Snapshot().Swarm() != nil:
		s := &view.Swarm{
			Records: m.Store().Snapshot(),
			Now:     m.Store().Now(),
			Leader:  m.Backend().Leader(),
			Reports: m.UsageReports(),

			Requests: m.RecentRequests(),
			Balancer: n.cloud.BalancerHost(),
		}
		if s.Leader == "" {
			s.NoLeaderSince = s.Now.Add(-m.LeaderlessFor()).Truncate(time.Second)
		}
		return s, nil
	case m != nil:
		reason = "This manager has not received the cluster state yet."
	case n.member.Load() != nil:
		reason = `This node is a worker. Open the console of a manager: "shoal info" lists them.`
	case n.suspended.Load() != nil:
		reason = `This node is locked or damaged. Run "shoal swarm unlock", or see "shoal info".`
	default:
		reason = `This host is in no swarm. Create one with "shoal swarm init".`
	}

	return nil, errdefs.ErrUnavailable.WithMessage(reason)
}
