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

// serveSweep lets a node delete a leftover copy unless the volume is lost, since the copy may then be the last. The
// volumes of a preview can go once it has ended.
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

	for p := range store.List[*cluster.Preview](snap) {
		if p.Mark == req.Mark && p.KeepsVolumes() {
			writeError(w, http.StatusConflict, fmt.Errorf("preview %s has not ended", p.ID))
			return
		}
	}

	w.WriteHeader(http.StatusNoContent)
}
