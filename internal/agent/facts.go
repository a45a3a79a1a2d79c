package agent

import (
	"context"
	"net/http"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/dispatch/protocol"
)

// factsInterval is how often it is asked what of the node's facts has changed.
const factsInterval = 5 * time.Second

// Facts are what the node says of itself beside its description.
func (a *Agent) Facts() protocol.Facts {
	return protocol.Facts{
		Addr:       a.cfg.Addr,
		Level:      cluster.Level,
		DiskFull:   a.cfg.Host.DiskFull(),
		Encryption: a.cfg.Host.Encryption(),
		Addrs:      a.cfg.Host.Addrs(),
	}
}

// reportFacts tells the manager when the disk becomes too full for new tasks and when it is not any more, how the node
// encrypts once that is another way, and its addresses, until ctx ends. told is what the manager was told last.
func (a *Agent) reportFacts(ctx context.Context, rt http.RoundTripper, reported protocol.Facts) {
	tick := time.NewTicker(factsInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		facts := a.Facts()
		if facts.DiskFull == reported.DiskFull && facts.Encryption == reported.Encryption && slices.Equal(facts.Addrs, reported.Addrs) {
			continue
		}

		facts.Description = reported.Description
		report := protocol.NodeReport{NodeID: a.cfg.NodeID, Facts: &facts}
		req := protocol.StatusRequest{Nodes: []protocol.NodeReport{report}}
		err := postWithTimeout(ctx, rt, statusTimeout, protocol.PathStatus, req)
		if err != nil { // said again with the next tick
			a.log.Debug("reporting what changed of the node", "error", err)
			continue
		}

		reported = facts
	}
}
