package agent

import (
	"context"
	"net/http"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link/protocol"
)

// factsInterval is how often the node's facts are checked for changes.
const factsInterval = 5 * time.Second

// Facts returns the properties that the node reports to the managers, except for its description.
func (a *Agent) Facts() protocol.Facts {
	return protocol.Facts{
		Addr:       a.cfg.Addr,
		Level:      cluster.Level,
		DiskFull:   a.cfg.Host.DiskFull(),
		Encryption: a.cfg.Host.Encryption(),
		Addrs:      a.cfg.Host.Addrs(),
	}
}

// reportFacts notifies the manager of changes to the node's disk-full state, encryption settings and addresses until
// ctx is done. reported holds the facts that the manager already has.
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
		if facts.DiskFull == reported.DiskFull &&
			facts.Encryption == reported.Encryption &&
			slices.Equal(facts.Addrs, reported.Addrs) {
			continue
		}

		facts.Description = reported.Description
		report := protocol.NodeReport{NodeID: a.cfg.NodeID, Facts: &facts}
		req := protocol.StatusRequest{Nodes: []protocol.NodeReport{report}}
		err := postWithTimeout(ctx, rt, statusTimeout, protocol.PathStatus, req)
		if err != nil { // retried on the next tick
			a.log.Debug("cannot report the node's changed properties", "error", err)
			continue
		}

		reported = facts
	}
}
