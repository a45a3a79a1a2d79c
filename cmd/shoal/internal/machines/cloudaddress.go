package machines

import (
	"context"
	"fmt"

	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/internal/cluster"
)

// RecordAddress tells the connected swarm its floating IP, so that its advice names that address to every client.
func (r *cloudRun) RecordAddress(ctx context.Context, address string) error {
	if r.dryRun {
		return nil
	}
	return recordPublicAddress(ctx, r.swarm.api, address)
}

// recordPublicAddress sets [cluster.LabelPublicAddress], unless address is empty or the swarm has it already.
func recordPublicAddress(ctx context.Context, api client.APIClient, address string) error {
	if address == "" {
		return nil
	}

	// An election can come between the two requests, and so can the leader's own change of the record.
	err := setup.Poll(ctx, requestTimeout, func(ctx context.Context) error {
		inspected, err := api.SwarmInspect(ctx, client.SwarmInspectOptions{})
		s := inspected.Swarm
		if err != nil || s.Spec.Labels[cluster.LabelPublicAddress] == address {
			return err
		}

		if s.Spec.Labels == nil {
			s.Spec.Labels = map[string]string{}
		}
		s.Spec.Labels[cluster.LabelPublicAddress] = address

		_, err = api.SwarmUpdate(ctx, client.SwarmUpdateOptions{Version: s.Version, Spec: s.Spec})
		return err
	})
	if err != nil {
		return fmt.Errorf("telling the swarm its public address %s: %w", address, err)
	}
	return nil
}
