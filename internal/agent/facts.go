package agent

import (
	"context"
	"net/http"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/dispatch/protocol"
)

// factsEvery is how often it is asked what of the node's facts has changed.
const factsEvery = 5 * time.Second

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
func (a *Agent) reportFacts(ctx context.Context, rt http.RoundTripper, told protocol.Facts) {
	tick := time.NewTicker(factsEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		now := a.Facts()
		if now.DiskFull == told.DiskFull && now.Encryption == told.Encryption && slices.Equal(now.Addrs, told.Addrs) {
			continue
		}

		now.Description = told.Description
		report := protocol.NodeReport{NodeID: a.cfg.NodeID, Facts: &now}
		req := protocol.StatusRequest{Nodes: []protocol.NodeReport{report}}
		err := post(ctx, rt, statusTimeout, protocol.PathStatus, req)
		if err != nil { // said again with the next tick
			a.log.Debug("reporting what changed of the node", "error", err)
			continue
		}

		told = now
	}
}
