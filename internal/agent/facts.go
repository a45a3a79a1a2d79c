package agent

import (
	"context"
	"net/http"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/link/protocol"
)

const (
	// factsInterval is how often the node's facts are checked for changes.
	factsInterval = 5 * time.Second
	// gpusEvery is the number of those checks after which its GPUs are, too. That takes reading their specs, which a
	// driver may write well after the daemon has started.
	gpusEvery = 6
)

// Facts returns the properties that the node reports to the managers, except for its description.
func (a *Agent) Facts() protocol.Facts {
	facts := protocol.Facts{
		Addr:       a.cfg.Addr,
		Level:      cluster.Level,
		DiskFull:   a.cfg.Host.DiskFull(),
		Encryption: a.cfg.Host.Encryption(),
		Addrs:      a.cfg.Host.Addrs(),

		UnsupportedLimits: a.cfg.UnsupportedLimits,
	}
	if a.cfg.Boot != nil {
		facts.Boot = a.cfg.Boot()
	}
	if a.cfg.Uplink != nil {
		facts.Uplink = a.cfg.Uplink()
	}
	return facts
}

// reportFacts notifies the manager of changes to the node's disk-full state, encryption settings, addresses and GPUs
// until ctx is done. reported holds the facts that the manager already has.
func (a *Agent) reportFacts(ctx context.Context, rt http.RoundTripper, reported protocol.Facts) {
	tick := time.NewTicker(factsInterval)
	defer tick.Stop()

	for n := 1; ; n++ {
		select {
		case <-tick.C:
		case <-a.cfg.DiskFilled:
		case <-ctx.Done():
			return
		}

		facts := a.Facts()
		facts.Description = reported.Description
		if n%gpusEvery == 0 {
			facts.Description.Engine.Plugins = a.cfg.Host.Describe(ctx).Engine.Plugins
		}

		if facts.DiskFull == reported.DiskFull &&
			facts.Boot == reported.Boot &&
			facts.Uplink == reported.Uplink &&
			facts.Encryption == reported.Encryption &&
			slices.Equal(facts.Description.Engine.Plugins, reported.Description.Engine.Plugins) &&
			slices.Equal(facts.Addrs, reported.Addrs) {
			continue
		}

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
