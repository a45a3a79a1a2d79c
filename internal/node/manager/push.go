package manager

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"net/http"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/push"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/rpc"
)

const (
	pathPush       = "/manager/v1/push"     // control.Push
	registryPrefix = "/manager/v1/registry" // followed by a client's path, for the home of its stack
)

// newRegistry returns this manager's registry, or nil on a machine that has no blobs.
func (m *Manager) newRegistry() *push.Server {
	if m.cfg.Blobs == nil {
		return nil
	}

	return push.New(push.Config{
		NodeID:      m.cfg.NodeID,
		Store:       m.store,
		ReadBarrier: m.readBarrier,
		Record: func(ctx context.Context, p control.Push) error {
			local := func(ctx context.Context) error { return m.cfg.Control.PushImage(ctx, p) }
			return m.runOnLeader(ctx, local, pathPush, &p, &struct{}{})
		},
		Home:      m.relayToHome,
		Blobs:     m.cfg.Blobs,
		Fetch:     m.cfg.FetchBlobs,
		CheckDisk: m.cfg.CheckRoomForPush,
	})
}

// registryHandler returns the handler of /v2/ on the team's listener, or nil.
func (m *Manager) registryHandler() http.Handler {
	if m.registry == nil {
		return nil
	}
	return m.registry
}

// addPushRoutes adds the routes that the registries of other managers call.
func (m *Manager) addPushRoutes(mux *http.ServeMux) {
	mux.Handle("POST "+pathPush, m.managersOnly(rpc.Action(m.cfg.Control.PushImage)))

	if m.registry != nil {
		relayed := link.LongLived(m.registry.ServeRelayed)
		mux.Handle(registryPrefix+"/", http.StripPrefix(registryPrefix, m.managersOnly(relayed)))
	}
}

// relayToHome returns a proxy to the first of a stack's homes that can be reached, or nil if that is this manager.
func (m *Manager) relayToHome(ctx context.Context, stack string) http.Handler {
	for _, home := range rankHomes(m.store.Snapshot(), m.Managers(), stack) {
		if home.NodeID == m.cfg.NodeID {
			break
		}
		if l, err := m.peers.get(ctx, home.Addr); err == nil {
			return relayPush(l)
		}
	}
	return nil
}

// rankHomes returns the managers that can take a stack's uploads, the best first: those with room on their disks, by
// a hash. So all managers choose alike, and the loss of one moves only its own stacks.
func rankHomes(snap *store.Snapshot, managers []swarm.Peer, stack string) []swarm.Peer {
	isFull := map[string]bool{}
	homes := slices.DeleteFunc(slices.Clone(managers), func(p swarm.Peer) bool {
		n, ok := store.Get[*cluster.Node](snap, p.NodeID)
		isFull[p.NodeID] = ok && n.DiskFull != 0
		return !ok || n.Spec.Role != swarm.NodeRoleManager || n.Status.State != swarm.NodeStateReady
	})

	slices.SortFunc(homes, func(a, b swarm.Peer) int {
		x, y := sha256.Sum256([]byte(a.NodeID+stack)), sha256.Sum256([]byte(b.NodeID+stack))
		return cmp.Or(order.FalseFirst(isFull[a.NodeID], isFull[b.NodeID]), bytes.Compare(x[:], y[:]))
	})
	return homes
}

func relayPush(home http.RoundTripper) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		proxy := rpc.NewProxy(home, registryPrefix+r.URL.Path)
		proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) {
			push.WriteError(w, errdefs.ErrUnavailable.WithMessage(
				"the manager that takes this stack's images has not answered: push again"))
		}

		r = r.Clone(r.Context())
		for name := range r.Header {
			if strings.HasPrefix(name, "Shoal-") || name == "Upgrade" {
				r.Header.Del(name) // the home trusts what a manager sends
			}
		}

		roles.SetHeader(r)
		proxy.ServeHTTP(w, r)
	})
}
