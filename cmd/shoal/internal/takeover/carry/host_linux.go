package carry

import (
	"context"
	"sync"

	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

// host is a node's end of a [Carrier]. What it remembers only saves time.
type host struct {
	docker, shoal client.APIClient

	mu    sync.Mutex
	twins map[string]*twins // by name

	loadMu sync.Mutex
	loaded map[string]string // images' IDs in Shoal, by those in Docker
}

func newHost(docker, shoal client.APIClient) *host {
	return &host{
		docker: docker,
		shoal:  shoal,
		twins:  map[string]*twins{},
		loaded: map[string]string{},
	}
}

// Register makes a node's host answer the operations that a [Carrier] calls.
func Register(fh *fleet.Host) {
	h := newHost(fh.Docker, fh.Shoal)
	opInspect.Handle(fh, h.inspect)
	opKeep.Handle(fh, h.keep)
	opPass.Handle(fh, h.withTwins((*twins).pass))
	opFinish.Handle(fh, h.withTwins((*twins).finish))
	opCancel.Handle(fh, h.withTwins((*twins).cancel))
	opRelease.Handle(fh, h.withTwins((*twins).release))

	opLoadImage.Handle(fh, h.loadImage)
	opPrepareHelper.Handle(fh, h.prepareHelper)
	opGuardHelper.Handle(fh, h.guardHelper)
	opReadSecrets.Handle(fh, h.readSecrets)
	opReadLogin.Handle(fh, readLogin)
}

func (h *host) api(side fleet.Side) client.APIClient {
	if side == fleet.Docker {
		return h.docker
	}

	return h.shoal
}

// withTwins returns an operation that calls do, for one order of a volume at a time.
func (h *host) withTwins(
	do func(*twins, context.Context, volumeOrder) error,
) func(context.Context, volumeOrder) (none, error) {
	return func(ctx context.Context, o volumeOrder) (none, error) {
		t, err := h.findTwins(o.ShoalRoot, o.Name)
		if err != nil {
			return none{}, err
		}

		t.mu.Lock()
		defer t.mu.Unlock()

		if err := t.readNote(); err != nil {
			return none{}, err
		}

		return none{}, do(t, ctx, o)
	}
}

func (h *host) loadImage(ctx context.Context, id string) (_ string, err error) {
	h.loadMu.Lock()
	defer h.loadMu.Unlock()

	if known := h.loaded[id]; known != "" {
		if _, err := h.shoal.ImageInspect(ctx, known); err == nil {
			return known, nil
		}
	}

	h.loaded[id], err = transferImage(ctx, h.docker, h.shoal, id)
	return h.loaded[id], err
}
