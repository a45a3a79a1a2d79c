package images

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine/ledger"
)

// pullProgress reports the progress of a pull, layer by layer.
type pullProgress struct {
	store  content.Store
	report func(jsonstream.Message)

	mu     sync.Mutex
	order  []digest.Digest
	layers map[digest.Digest]*layerDownload
}

type layerDownload struct {
	size     int64
	received int64
	cached   bool // in the content store before the pull
	started  bool
	done     bool
}

// layerID returns a layer's name in progress messages. Unlike the methods of d, it does not panic if d is invalid.
func layerID(d digest.Digest) string {
	_, hex, _ := strings.Cut(string(d), ":")
	return hex[:min(len(hex), 12)]
}

func (p *pullProgress) reportLayer(d digest.Digest, status string, progress *jsonstream.Progress) {
	p.report(jsonstream.Message{ID: layerID(d), Status: status, Progress: progress})
}

// trackLayers wraps h to register the layers of each fetched manifest. It also enforces maxManifestSize.
func (p *pullProgress) trackLayers(h c8dimages.Handler) c8dimages.Handler {
	return c8dimages.HandlerFunc(func(ctx context.Context, desc ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		if desc.Size > maxManifestSize && !c8dimages.IsLayerType(desc.MediaType) {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument,
				"%s of type %s has %d bytes; the limit is %d",
				desc.Digest, desc.MediaType, desc.Size, maxManifestSize)
		}

		children, err := h.Handle(ctx, desc)
		if err == nil && c8dimages.IsManifestType(desc.MediaType) {
			p.mu.Lock()
			defer p.mu.Unlock()

			m, manifestErr := c8dimages.Manifest(ctx, p.store, desc, platforms.All)
			if manifestErr != nil {
				return children, err
			}

			for _, c := range m.Layers {
				if p.layers[c.Digest] != nil {
					continue
				}

				l := &layerDownload{size: c.Size}
				_, infoErr := p.store.Info(ctx, c.Digest)
				l.cached = infoErr == nil
				p.layers[c.Digest] = l
				p.order = append(p.order, c.Digest)
				if l.cached {
					p.reportLayer(c.Digest, "Already exists", nil)
				} else {
					p.reportLayer(c.Digest, "Pulling fs layer", nil)
				}
			}
		}

		return children, err
	})
}

// watch polls and reports download progress until ctx is done.
func (p *pullProgress) watch(ctx context.Context) {
	t := time.NewTicker(100 * time.Millisecond)
	defer t.Stop()

	for {
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}

		running, err := p.store.ListStatuses(ctx)
		if err != nil {
			continue
		}

		p.mu.Lock()
		for _, d := range p.order {
			l := p.layers[d]
			if l.cached || l.done {
				continue
			}

			i := slices.IndexFunc(running, func(s content.Status) bool { return strings.Contains(s.Ref, d.String()) })
			if i >= 0 && running[i].Offset != l.received {
				l.started = true
				l.received = running[i].Offset
				p.reportLayer(d, "Downloading", &jsonstream.Progress{Current: l.received, Total: l.size})
			} else if i < 0 {
				if _, err := p.store.Info(ctx, d); err == nil {
					p.markDownloaded(d, l)
				}
			}
		}
		p.mu.Unlock()
	}
}

func (p *pullProgress) markDownloaded(d digest.Digest, l *layerDownload) {
	l.done = true
	if !l.started {
		p.reportLayer(d, "Downloading", &jsonstream.Progress{Current: l.size, Total: l.size})
	}
	p.reportLayer(d, "Download complete", nil)
}

// finish reports all downloaded layers as complete, including any that watch missed.
func (p *pullProgress) finish() {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, d := range p.order {
		l := p.layers[d]
		if l.cached {
			continue
		}

		if !l.done {
			p.markDownloaded(d, l)
		}

		p.reportLayer(d, "Pull complete", nil)
	}
}

// pushProgress reports the progress of a push, layer by layer.
type pushProgress struct {
	tracker docker.StatusTracker
	report  func(jsonstream.Message)

	mu           sync.Mutex
	order        []ocispec.Descriptor
	lastReported map[string]string // last status or offset, by layer ID
}

// trackLayers wraps h to register each layer that the push visits.
func (p *pushProgress) trackLayers(h c8dimages.Handler) c8dimages.Handler {
	return c8dimages.HandlerFunc(func(ctx context.Context, d ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		if c8dimages.IsLayerType(d.MediaType) {
			p.mu.Lock()
			if !slices.ContainsFunc(p.order, func(o ocispec.Descriptor) bool { return o.Digest == d.Digest }) {
				p.order = append(p.order, d)
			}
			p.mu.Unlock()
		}

		return h.Handle(ctx, d)
	})
}

func (p *pushProgress) watch(ctx context.Context) {
	t := time.NewTicker(100 * time.Millisecond)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			p.reportChanges(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// reportChanges reports each layer whose status has changed since the last call.
func (p *pushProgress) reportChanges(ctx context.Context) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, d := range p.order {
		m := jsonstream.Message{ID: layerID(d.Digest), Status: "Waiting"}
		s, err := p.tracker.GetStatus(remotes.MakeRefKey(ctx, d))
		switch {
		case err != nil || s.Total > 0 && s.Offset == 0 && !s.Committed:
		case s.Committed && s.MountedFrom != "":
			m.Status = "Mounted from " + s.MountedFrom
			if n, err := reference.ParseNormalizedNamed(s.MountedFrom); err == nil {
				m.Status = "Mounted from " + reference.Path(n)
			}
		case s.Committed && s.Exists:
			m.Status = "Layer already exists"
		case s.Committed && s.Offset >= s.Total:
			m.Status = "Pushed"
		default:
			m.Status = "Pushing"
			m.Progress = &jsonstream.Progress{Current: s.Offset, Total: s.Total}
		}

		key := m.Status
		if m.Progress != nil {
			key = fmt.Sprint(m.Progress.Current)
		}

		if p.lastReported == nil {
			p.lastReported = map[string]string{}
		}

		if p.lastReported[m.ID] != key {
			p.lastReported[m.ID] = key
			p.report(m)
		}
	}
}
