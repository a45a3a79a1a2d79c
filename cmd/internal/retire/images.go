package retire

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// maxImageListSize is the read limit for the list of images, in bytes.
const maxImageListSize = 64 << 20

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

// listHeldImages returns the images in use of which the node is a holder. The swarm of an older daemon has none.
func (r *Retirement) listHeldImages(ctx context.Context) (all []shoalapi.SwarmImage, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://shoald"+shoalapi.PathImages, nil)
	if err != nil {
		return nil, err
	}

	dial := r.API.Dialer()
	transport := &http.Transport{
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) },
		DisableKeepAlives: true,
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	switch resp.StatusCode {
	case http.StatusOK:
		err = json.NewDecoder(io.LimitReader(resp.Body, maxImageListSize)).Decode(&all)
	case http.StatusNotFound, http.StatusNotImplemented:
	default:
		err = fmt.Errorf("listing the swarm's images: the daemon answered %s", resp.Status)
	}

	return slices.DeleteFunc(all, func(img shoalapi.SwarmImage) bool {
		return len(img.Users) == 0 || !slices.Contains(img.Holders, r.Node.ID)
	}), err
}
