package manager

import (
	"net/http"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/time/rate"

	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/node/imageshare"
	"shoal.dev/shoal/internal/node/previewcall"
	"shoal.dev/shoal/internal/node/rpc"
	"shoal.dev/shoal/internal/volume/keeper"
)

// Endpoints that only managers call. All take a POST; see package rpc for the others.
const (
	pathVoter     = "/manager/v1/voter"      // voterRequest
	pathNetwork   = "/manager/v1/network"    // NetworkChange
	pathReadIndex = "/manager/v1/read-index" // returns the log index that a consistent read must wait for
)

// routes returns the handler for nodes with a certificate.
func (m *Manager) routes() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/dispatch/", m.dispatch.Handler())
	mux.HandleFunc("POST "+rpc.PathRenew, m.handleRenew)
	mux.HandleFunc("POST "+rpc.PathMove, m.handleMove)
	mux.HandleFunc("POST "+rpc.PathAttach, m.handleAttach)
	mux.HandleFunc("POST "+rpc.PathUsage, m.handleUsage)
	mux.HandleFunc("POST "+rpc.PathOldImages, m.handleOldImages)
	mux.HandleFunc("POST "+rpc.PathVolumeHomes, m.handleVolumeHomes)
	mux.Handle("POST "+rpc.PathOwnTunnels, m.ownTunnelsHandler())
	mux.Handle("POST "+previewcall.Path, link.LongLived(m.relayPreviewCall))

	relayed := rate.NewLimiter(dataRelayRate, dataRelayBurst)
	mux.Handle("POST "+keeper.PathData+"{id}", m.volumeRelay(relayed))
	mux.Handle("GET "+imageshare.PathRelay+"{node}/{image}/{blob}", m.imageRelay(relayed))
	mux.Handle("POST "+imageshare.PathLeader, m.imageLeader())

	mux.Handle("POST "+pathReadIndex, m.managersOnly(m.handleReadIndex))
	mux.Handle("POST "+rpc.PathIssue, m.managersOnly(m.handleIssue))
	mux.Handle("POST "+rpc.PathReissue, m.managersOnly(rpc.Handler(m.signRenewal)))
	mux.Handle("POST "+rpc.PathReadmitForwarded, m.managersOnly(rpc.Handler(m.readmit)))
	mux.Handle("POST "+pathVoter, m.managersOnly(rpc.Action(m.addVoter)))
	mux.Handle("POST "+pathAddress, m.managersOnly(rpc.Action(m.recordAddress)))
	mux.Handle("POST "+pathMoved, m.managersOnly(rpc.Action(m.recordMove)))
	mux.Handle("POST "+pathResign, m.managersOnly(rpc.Action(m.acceptResignation)))
	mux.Handle("POST "+pathNetwork, m.managersOnly(rpc.Handler(m.applyNetworkChange)))
	mux.Handle("POST "+pathSession, m.managersOnly(rpc.Action(m.applySessionChange)))
	mux.Handle("POST "+pathAuditEvent, m.managersOnly(rpc.Action(m.cfg.Control.RecordEvent)))
	mux.Handle("POST "+pathConsole, m.managersOnly(m.handleConsole))
	mux.Handle("POST "+pathHurry, m.managersOnly(rpc.Action(m.hurry)))
	mux.Handle("POST "+pathFollowLog, m.managersOnly(m.handleFollowLog))
	mux.Handle("POST "+pathHealth, m.managersOnly(m.handleHealth))
	mux.Handle("POST "+pathReports, m.managersOnly(m.handleReports))
	mux.Handle("POST "+pathExport, m.managersOnly(link.LongLived(m.handleExport)))
	mux.Handle(apiPrefix+"/", m.managersOnly(m.handleForwarded))
	m.addRelayRoutes(mux)
	m.addPushRoutes(mux)

	return mux
}

// managersOnly rejects requests from peers for which [Manager.IsManager] is false.
func (m *Manager) managersOnly(h http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p, ok := link.PeerFrom(r.Context()); !ok || !m.IsManager(p) {
			rpc.Respond(w, nil, errdefs.ErrPermissionDenied.WithMessage("only managers may ask this"))
			return
		}
		h(w, roles.AdoptHeader(once.AdoptHeader(r), m.store.Snapshot))
	})
}

// IsManager reports whether a peer may act as a manager. Its certificate is not enough, because that outlives a
// demotion. A demoted manager keeps its rights until it has left the Raft group, since it may be forwarding the rest
// of a "node demote a b c".
func (m *Manager) IsManager(p link.Peer) bool {
	return p.Role == swarm.NodeRoleManager && (!isDemoted(m.store.Snapshot(), p.NodeID) || m.inRaftGroup(p.NodeID))
}

func (m *Manager) inRaftGroup(id string) bool {
	return slices.ContainsFunc(m.Managers(), func(p swarm.Peer) bool { return p.NodeID == id })
}
