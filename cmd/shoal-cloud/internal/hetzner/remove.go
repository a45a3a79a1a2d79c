package hetzner

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"

	"shoal.dev/shoal/cmd/internal/cloud"
)

// listLag is how long the lists must be empty before a swarm counts as deleted. A list may lack what a request with a
// lost response has just created.
const listLag = 5 * time.Second

// DeleteServer implements [cloud.Provider].
func (p *Provider) DeleteServer(ctx context.Context, name string, server cloud.Server) error {
	found, err := p.getServer(ctx, server)
	if err != nil || found == nil {
		return err
	}
	if found.Labels[labelSwarm] != name {
		return fmt.Errorf("server %s is no longer labelled as the swarm's, so it stays", server.Name)
	}
	return p.destroyServer(ctx, found)
}

// destroyServer also deletes the server's own addresses, which Hetzner has created with it.
func (p *Provider) destroyServer(ctx context.Context, s *hcloud.Server) error {
	err := p.act(ctx, "the server "+s.Name, func() (*hcloud.Action, error) {
		result, _, err := p.api.Server.DeleteWithResult(ctx, s)
		if err != nil {
			return nil, unlessGone(err)
		}
		return result.Action, nil
	})
	if err != nil {
		return fmt.Errorf("deleting the server %s: %w", s.Name, err)
	}
	return nil
}

func unlessGone(err error) error {
	if hcloud.IsError(err, hcloud.ErrorCodeNotFound) {
		return nil
	}
	return err
}

// Remove implements [cloud.Provider].
func (p *Provider) Remove(ctx context.Context, name string) error {
	var pr *project
	emptySince := time.Now()
	err := p.await(ctx, "the servers to be deleted", func() (done bool, err error) {
		pr, err = p.read(ctx, name)
		if err != nil {
			return false, err
		}

		if len(pr.servers)+len(pr.keys) > 0 {
			emptySince = time.Now()
		}

		isOver := time.Since(emptySince) > listLag
		return isOver, p.deleteAllButAddress(ctx, pr)
	})
	if err != nil || pr.address == nil {
		return err
	}

	return p.act(ctx, "the floating IP", func() (*hcloud.Action, error) {
		_, err := p.api.FloatingIP.Delete(ctx, pr.address)
		return nil, unlessGone(err)
	})
}

func (p *Provider) deleteAllButAddress(ctx context.Context, pr *project) error {
	if pr.address != nil && pr.address.Labels[labelRemoving] == "" {
		labels := maps.Clone(pr.address.Labels)
		labels[labelRemoving] = "true"
		update := hcloud.FloatingIPUpdateOpts{Labels: labels}
		if _, _, err := p.api.FloatingIP.Update(ctx, pr.address, update); err != nil {
			return err
		}
	}

	for _, s := range pr.servers {
		if err := p.destroyServer(ctx, s); err != nil {
			return err
		}
	}
	for _, k := range pr.keys {
		if _, err := p.api.SSHKey.Delete(ctx, k); unlessGone(err) != nil {
			return err
		}
	}
	return nil
}
