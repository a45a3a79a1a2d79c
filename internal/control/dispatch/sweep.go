package dispatch

import (
	"context"
	"fmt"
	"net/http"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/volume/homes"
)

// serveSweep lets a node delete a leftover copy unless the volume is lost, since the copy may then be the last.
func (s *Server) serveSweep(w http.ResponseWriter, r *http.Request) {
	var req protocol.SweepRequest
	if err := protocol.DecodeRequest(w, r, &req); err != nil {
		writeError(w, http.StatusBadRequest, fmt.Errorf("reading a sweep request: %w", err))
		return
	}

	ctx, cancel := context.WithTimeout(r.Context(), leaderCallTimeout)
	defer cancel()

	if err := s.cfg.ReadBarrier(ctx); err != nil {
		writeError(w, http.StatusServiceUnavailable, err)
		return
	}

	snap := s.cfg.Store.Snapshot()
	if v, ok := store.Get[*cluster.Volume](snap, req.VolumeID); ok && homes.IsLost(snap, v) {
		writeError(w, http.StatusConflict, fmt.Errorf("volume %s is lost", req.VolumeID))
		return
	}

	w.WriteHeader(http.StatusNoContent)
}
