package dispatch

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/protocol"
)

func (s *Server) serveHeartbeat(w http.ResponseWriter, r *http.Request) {
	peer, ok := link.PeerFrom(r.Context())
	if !ok {
		writeError(w, http.StatusForbidden, errNoPeer)
		return
	}

	var req protocol.HeartbeatRequest
	if err := protocol.DecodeRequest(w, r, &req); err != nil {
		writeError(w, http.StatusBadRequest, fmt.Errorf("reading a heartbeat: %w", err))
		return
	}

	resp, code, err := s.acceptHeartbeat(peer.NodeID, &req)
	if err != nil {
		writeError(w, code, err)
		return
	}

	if r.Header.Get("Upgrade") == protocol.HeartbeatStream {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			err = s.streamHeartbeats(conn, peer.NodeID, resp)
			s.log.Debug("a stream of heartbeats ended", "node", peer.NodeID, "reason", err)
			return
		}
	}

	b, err := store.Marshal(resp)
	if err != nil {
		writeError(w, http.StatusInternalServerError, err)
		return
	}

	_, _ = w.Write(b) // the node is gone if this fails
}

// streamHeartbeats sends the first response, and answers further heartbeats until one is rejected or none comes. It
// closes conn and returns the cause.
func (s *Server) streamHeartbeats(conn net.Conn, node string, resp *protocol.HeartbeatResponse) error {
	defer conn.Close()

	watchdog := time.AfterFunc(writeTimeout, func() { _ = conn.Close() })
	defer watchdog.Stop()

	_, err := io.WriteString(conn,
		"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+protocol.HeartbeatStream+"\r\n\r\n")
	for err == nil {
		watchdog.Reset(maxSilentPeriods * heartbeatPeriod(s.cfg.Store.Snapshot()))
		if err := protocol.WriteBeat(conn, resp); err != nil {
			return err
		}

		var req protocol.HeartbeatRequest
		if err := protocol.ReadBeat(conn, &req); err != nil {
			return err
		}

		resp, _, err = s.acceptHeartbeat(node, &req)
	}

	return err
}

// acceptHeartbeat records a heartbeat and returns the response. On failure it returns an HTTP status code.
func (s *Server) acceptHeartbeat(id string, req *protocol.HeartbeatRequest) (*protocol.HeartbeatResponse, int, error) {
	snap := s.cfg.Store.Snapshot()
	node, ok := store.Get[*cluster.Node](snap, id)
	if !ok {
		return nil, http.StatusForbidden, fmt.Errorf("node %s is not part of the swarm", id)
	}

	// A node that gets no session must not count as ready. The record of one that has just been upgraded is still old.
	if err := cluster.CheckNodeLevel(node.Description.Hostname, node.Level); err != nil && !s.hasSession(id) {
		return nil, http.StatusServiceUnavailable, err
	}

	s.recordContact(id, &routing{req.Applied, req.BusyTasks, req.Use}, false)
	s.compareClock(id, req.Clock)
	if req.Changed {
		s.liveness.reportNow()
		s.cfg.Notify(id)
	}

	if s.isCutOff(cutOffPeriods * heartbeatPeriod(snap)) {
		return nil, http.StatusServiceUnavailable, errors.New("this manager cannot reach the leader of the swarm")
	}

	return &protocol.HeartbeatResponse{
		Role:        node.Spec.Role,
		Certificate: s.certificateStatus(snap, node),
		Clock:       time.Now(),
		Measure:     s.servicesToMeasure(snap, id),
		Sleepers:    listSleepers(snap, id),
	}, 0, nil
}
