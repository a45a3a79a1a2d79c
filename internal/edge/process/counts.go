package process

import (
	"context"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
)

// countsTimeout bounds fetching the counts, which a node's report waits for.
const countsTimeout = 2 * time.Second

// CountsPath returns the file in which the edges of a control socket count. Its name has the version of its layout.
func CountsPath(control string) string { return control + ".counts1" }

// Counts returns all that the node's edge has counted. It returns nil if the node has no edge, or one that does not
// respond or is too old to count. The next call makes up for that.
func (s *Supervisor) Counts(ctx context.Context) *usage.EdgeCounts {
	s.mu.Lock()
	hasEdge := s.desired != nil
	s.mu.Unlock()
	if !hasEdge {
		return nil
	}

	conn, err := dialControl(s.control)
	if err != nil {
		return nil
	}
	defer conn.Close()

	ctx, cancel := context.WithTimeout(ctx, countsTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	resp, err := call(conn, request{Op: opCounts})
	if err != nil {
		s.log.Debug("cannot fetch the edge's counts", "error", err)
	}
	return resp.Counts
}
