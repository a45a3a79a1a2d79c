package images

import (
	"bufio"
	"context"
	"io"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine/ledger"
)

// ownerLabel is in the config of imported files, so that two owners' equal files are two images.
const ownerLabel = "com.docker.stack.namespace"

// ImportFiles implements engine.ImageArchives.
func (s *Service) ImportFiles(ctx context.Context, r io.Reader, owner, base string) (string, error) {
	ctx = s.withNamespace(ctx)
	manager := s.client.LeasesService()

	// The lease begins with the upload, which may take as long again.
	lease, err := manager.Create(ctx, leases.WithID(freshPrefix+ledger.NewID()), leases.WithExpiration(2*freshTime))
	if err != nil {
		return "", err
	}

	id, err := s.writeFilesImage(leases.WithLease(ctx, lease.ID), r, owner, base)
	if err != nil {
		_ = manager.Delete(context.WithoutCancel(ctx), lease, leases.SynchronousDelete) // or else it expires
		return "", importError(ctx, err)
	}

	return id.String(), nil
}

func (s *Service) writeFilesImage(ctx context.Context, r io.Reader, owner, baseID string) (digest.Digest, error) {
	base, index := filesBase{}, fileIndex{}
	if baseID != "" {
		// The base must not be collected during the upload.
		lease, _ := leases.FromContext(ctx)
		manifest := leases.Resource{ID: baseID, Type: "content"}
		err := s.client.LeasesService().AddResource(ctx, leases.Lease{ID: lease}, manifest)
		if err != nil {
			return "", err
		}
		base, err = s.readFilesBase(ctx, baseID, owner)
		if err != nil {
			return "", err
		}
	}
	for _, e := range base.index {
		index[e.Path] = e
	}

	hasIndex := false
	layer, err := s.writePlainLayer(ctx, r, func(layer io.Reader) { hasIndex = index.addLayer(layer) })
	if err != nil {
		return "", err
	}

	layers, rootfs := append(base.layers, layer), ocispec.RootFS{Type: "layers"}
	for _, l := range layers {
		rootfs.DiffIDs = append(rootfs.DiffIDs, l.Digest)
	}

	config, err := s.writeJSON(ctx, ocispec.MediaTypeImageConfig, ocispec.Image{
		Config: ocispec.ImageConfig{Labels: map[string]string{ownerLabel: owner}},
		RootFS: rootfs,
	}, nil)
	if err != nil {
		return "", err
	}

	manifest, err := s.writeManifest(ctx, config, layers)
	if err == nil && hasIndex {
		err = s.storeIndex(ctx, manifest.Digest, index, base)
	}
	if err != nil {
		return "", err
	}

	return manifest.Digest, s.MarkMadeFor(ctx, manifest.Digest, owner)
}

// writePlainLayer stores a tar stream as it is, and lets read see it on the way. ctx must carry a lease.
func (s *Service) writePlainLayer(ctx context.Context, r io.Reader, read func(io.Reader)) (ocispec.Descriptor, error) {
	w, err := content.OpenWriter(ctx, s.client.ContentStore(), content.WithRef("shoal-layer-"+ledger.NewID()))
	if err != nil {
		return ocispec.Descriptor{}, err
	}
	defer w.Close()

	// Each write is a call to containerd.
	buffer := bufio.NewWriterSize(w, 1<<20)
	stream := &stickyReader{r: io.TeeReader(r, buffer)}
	read(stream)

	_, err = io.Copy(io.Discard, stream)
	if err == nil {
		err = buffer.Flush()
	}
	if err != nil {
		return ocispec.Descriptor{}, err
	}

	layer := ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: w.Digest(), Size: stream.size}
	if err := w.Commit(ctx, layer.Size, layer.Digest); err != nil && !errdefs.IsAlreadyExists(err) {
		return layer, err
	}
	return layer, nil
}

// stickyReader counts the bytes of a stream, and repeats its first error for a second reader.
type stickyReader struct {
	r    io.Reader
	size int64
	err  error
}

func (s *stickyReader) Read(p []byte) (n int, _ error) {
	if s.err == nil {
		n, s.err = s.r.Read(p)
		s.size += int64(n)
	}
	return n, s.err
}
