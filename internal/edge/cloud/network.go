package cloud

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster/cloudinfo"
)

// lookupInterval is the pause between the daemon's questions about the network around its machine.
const lookupInterval = 5 * time.Second

// Machine returns what is known about this machine so far. c may be nil.
func (c *Connector) Machine() cloudinfo.Machine {
	if c == nil {
		return cloudinfo.Machine{}
	}
	return cloudinfo.Machine{Role: c.cfg.Role, Balancer: c.BalancerHost()}
}

// BalancerHost returns the host name of the AWS load balancer, or "" if it is not known. c may be nil.
func (c *Connector) BalancerHost() string {
	if c == nil {
		return ""
	}

	host, _ := c.balancerHost.Load().(string)
	return host
}

func (c *Connector) fetchBalancerHost(ctx context.Context) error {
	if c.BalancerHost() != "" { // a load balancer keeps its name
		return nil
	}

	var host string
	if err := c.helper.call(ctx, pathBalancerHost, struct{}{}, &host); err != nil {
		return err
	}

	c.balancerHost.Store(host)
	return nil
}

// followHealthCheckers tells the daemon where health checks come from, until ctx is done. After a failure, the last
// answer stays in force.
func (c *Connector) followHealthCheckers(ctx context.Context) {
	var applied []netip.Prefix
	c.jobs.Repeat(ctx, "admitting the load balancer's health checks", lookupInterval, func(ctx context.Context) error {
		var ranges []netip.Prefix
		if err := c.helper.call(ctx, pathHealthCheckers, struct{}{}, &ranges); err != nil {
			return err
		}
		if slices.Equal(ranges, applied) {
			return nil
		}
		if err := c.daemon.SetHealthCheckers(ctx, ranges); err != nil {
			return err
		}

		applied = ranges
		return nil
	})
}
