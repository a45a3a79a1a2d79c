package retire

import (
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// FindImages looks whether the node has a copy of an image that is in use and only in the swarm. If so,
// [Retirement.Steps] includes [MoveImages].
func (r *Retirement) FindImages(ctx context.Context) error {
	held, err := r.listHeldImages(ctx)
	r.holdsImages = len(held) > 0
	return err
}

// waitForImages waits until other nodes have the copies that the swarm wants. A node that is down adds none, so for
// that one copy is enough.
func (r *Retirement) waitForImages(ctx context.Context) error {
	return setup.Poll(ctx, r.Timeout, func(ctx context.Context) error {
		if err := r.refreshNode(ctx); err != nil {
			return err
		}

		held, err := r.listHeldImages(ctx)
		for _, img := range held {
			others, wanted := img.Copies, 1
			if r.Node.Status.State == swarm.NodeStateReady {
				others, wanted = img.Copies-1, img.WantedCopies
			}

			if others < wanted {
				return fmt.Errorf("other nodes have %d of %d copies of %s\n"+
					"see 'shoal image ls --swarm'%s", others, wanted, img.DisplayName(), r.suggestForce())
			}
		}
		return err
	})
}

// listHeldImages returns the images in use of which the node is a holder.
func (r *Retirement) listHeldImages(ctx context.Context) ([]shoalapi.SwarmImage, error) {
	all, err := fetchList[shoalapi.SwarmImage](ctx, r.API, shoalapi.PathImages)
	if err != nil {
		return nil, fmt.Errorf("listing the swarm's images: %w", err)
	}

	return slices.DeleteFunc(all, func(img shoalapi.SwarmImage) bool {
		return len(img.Users) == 0 || !slices.Contains(img.Holders, r.Node.ID)
	}), nil
}
