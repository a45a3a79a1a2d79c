package dispatch

import (
	"time"

	"shoal.dev/shoal/internal/link/protocol"
)

// compareClock records how far the time in a node's heartbeat is ahead of this manager's clock. It logs when the
// offset crosses [protocol.MaxClockOffset] in either direction.
func (s *Server) compareClock(node string, clock time.Time) {
	if clock.IsZero() { // the node sent no time
		return
	}

	offset := protocol.ClockOffset(time.Until(clock))
	if !s.setClockOffset(node, offset) {
		return
	}

	s.liveness.reportNow()
	if offset != 0 {
		s.log.Warn("a node's clock differs from this manager's: set both by NTP",
			"node", node, "ahead", offset.Round(time.Second))
	} else {
		s.log.Info("a node's clock is in sync again", "node", node)
	}
}

// setClockOffset stores a node's offset. If that changed from or to zero, it notifies the planners and returns true.
func (s *Server) setClockOffset(node string, offset time.Duration) bool {
	s.liveness.mu.Lock()
	contact := s.liveness.nodes[node]
	crossed := contact != nil && (contact.clockOffset == 0) != (offset == 0)
	if contact != nil {
		contact.clockOffset = offset
	}
	s.liveness.mu.Unlock()

	if crossed {
		s.cfg.Notify(node)
	}

	return crossed
}

// ClockOffset returns how far the node's clock is ahead of its manager's, or 0 if the offset is negligible.
func (s *Server) ClockOffset(nodeID string) time.Duration {
	s.liveness.mu.Lock()
	defer s.liveness.mu.Unlock()

	if contact := s.liveness.nodes[nodeID]; contact != nil {
		return contact.clockOffset
	}
	return 0
}
