package builder

import (
	"context"
	"strings"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/moby/buildkit/session"
	sessioncontent "github.com/moby/buildkit/session/content"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// resultsLayout names the OCI layout as which a build reads earlier results. A Dockerfile cannot name a layout, so a
// fenced build reaches only what [Builder.addNamedContexts] has checked.
const resultsLayout = "results"

// addNamedContexts adds a capped build's Contexts to the attributes of its frontend.
func (b *Builder) addNamedContexts(ctx context.Context, attrs map[string]string, c *engine.CappedBuild) error {
	for name, value := range c.Contexts {
		if strings.HasPrefix(value, "docker-image://") {
			attrs["context:"+name] = value
			continue
		}

		var info content.Info
		id, err := digest.Parse(value)
		if err == nil {
			info, err = b.openResults().Info(ctx, id)
		}
		if err != nil || info.Labels[engine.MadeForLabel(c.Owner)] == "" {
			return ledger.Errorf(errdefs.ErrInvalidArgument,
				"context %.80q is %.80q, which this node has not built for the stack: deploy again", name, value)
		}

		attrs["context:"+name] = "oci-layout://" + resultsLayout + "@" + value
	}
	return nil
}

// resultStore reads the engine's blobs.
type resultStore struct {
	content.Store
	namespace string
}

func (b *Builder) openResults() resultStore {
	return resultStore{b.cfg.Containerd.ContentStore(), b.cfg.Namespace}
}

// serveResults returns the part of a session that serves resultsLayout.
func (b *Builder) serveResults() session.Attachable {
	return sessioncontent.NewAttachable(map[string]content.Store{"oci:" + resultsLayout: b.openResults()})
}

// Info implements content.Store.
func (s resultStore) Info(ctx context.Context, id digest.Digest) (content.Info, error) {
	return s.Store.Info(namespaces.WithNamespace(ctx, s.namespace), id)
}

// ReaderAt implements content.Store.
func (s resultStore) ReaderAt(ctx context.Context, d ocispec.Descriptor) (content.ReaderAt, error) {
	return s.Store.ReaderAt(namespaces.WithNamespace(ctx, s.namespace), d)
}
