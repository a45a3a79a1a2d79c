package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// offerLoopback asks about each database's port that a plan opens to anyone, if there is a user to ask. A further
// loopback port in the result needs a new plan.
func offerLoopback(ctx context.Context, out *output.Printer, c consent, open []shoalapi.OpenDatabase) (consent, error) {
	for _, database := range open {
		if c.ask == nil || slices.Contains(c.askedPorts, database.ServicePort) {
			continue
		}
		c.askedPorts = append(slices.Clip(c.askedPorts), database.ServicePort)

		port := cmp.Or(database.Published, database.Target)
		who := "anyone"
		if database.IsBehindNAT {
			who = "anyone who reaches a node (behind a cloud's NAT or load balancer, that can be the whole internet)"
		}

		risk := fmt.Sprintf("%s would publish %s on port %d to %s, and a firewall such as ufw does not "+
			"block that. The stack's own services do not need the port.", database.Service, database.Program, port, who)
		staysOpen, err := c.ask(ctx, progress.Wrap(risk, "")+"\nOpen it to anyone, instead of only on 127.0.0.1?")
		if err != nil {
			return c, err
		}
		if staysOpen {
			continue
		}

		c.loopbackPorts = append(slices.Clip(c.loopbackPorts), database.ServicePort)
		result := fmt.Sprintf("Port %d is only for 127.0.0.1, also in later deploys. To open it, list its clients in "+
			"the label %s.", port, cluster.LabelPublishFrom)
		out.Printf("%s", progress.Wrap(result, ""))
	}
	return c, nil
}
