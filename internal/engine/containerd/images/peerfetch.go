package images

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/containerd/containerd/v2/core/content"
	c8dimages "github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
)

// maxBlobRounds bounds the attempts at one blob. Each source can cause two.
const maxBlobRounds = 20

// peerFetch stores the blobs of one image from other nodes.
//
// It runs before containerd's handler, not as its fetcher. That would lock a blob while it waits for a node that is
// still fetching it, and two nodes that fetch two images with a common layer could wait for each other.
type peerFetch struct {
	store    content.Store
	transfer engine.Transfer
	root     digest.Digest
	rootText []byte // nil unless it is known
	// isOnlyWay means that no registry has the image.
	isOnlyWay bool
	// registryFailed spares the other blobs the wait for a registry that has failed for one.
	registryFailed atomic.Bool
}

// wrap returns a handler that gets a blob from other nodes, else by h from the registry, else by the last resort. h
// also sees the blobs that are stored.
func (f *peerFetch) wrap(h c8dimages.Handler) c8dimages.Handler {
	return c8dimages.HandlerFunc(func(ctx context.Context, d ocispec.Descriptor) ([]ocispec.Descriptor, error) {
		defer f.transfer.Stored()

		err := f.storeBlob(ctx, d, f.isOnlyWay || f.registryFailed.Load())
		if err == nil && f.isOnlyWay && c8dimages.IsLayerType(d.MediaType) {
			return nil, nil // h would only note its registry, in two synced writes
		}
		if err == nil {
			return h.Handle(ctx, d)
		}
		if f.isOnlyWay {
			return nil, err
		}

		children, err := h.Handle(ctx, d)
		if err == nil || ctx.Err() != nil || f.storeBlob(ctx, d, true) != nil {
			return children, err
		}

		f.registryFailed.Store(true)
		return h.Handle(ctx, d)
	})
}

// storeBlob makes sure that the store has a blob. It turns to one node after another, and each resumes.
func (f *peerFetch) storeBlob(ctx context.Context, d ocispec.Descriptor, lastResort bool) error {
	if err := d.Digest.Validate(); err != nil {
		return err
	}

	ref := remotes.MakeRefKey(ctx, d)
	if d.Digest == f.root && len(f.rootText) > 0 {
		return content.WriteBlob(ctx, f.store, ref, bytes.NewReader(f.rootText), d)
	}

	for round := range maxBlobRounds {
		if _, err := f.store.Info(ctx, d.Digest); err == nil {
			return f.addToLease(ctx, ref, d)
		}

		status, _ := f.store.Status(ctx, ref) // the offset is 0 if nothing has been written
		blob, err := f.transfer.Open(ctx, d.Digest, status.Offset, lastResort)
		if err != nil {
			if round > 0 && !f.isOnlyWay { // the registry must not be blamed for a node's bytes
				_ = f.store.Abort(ctx, ref) // there may be nothing to discard
			}
			return noPeerError{err}
		}

		err = f.copyBlob(ctx, ref, d, blob, status.Offset)
		_ = blob.Close() // it was only read
		if !errors.Is(err, errAskAgain) {
			return err
		}
	}

	return errdefs.ErrUnavailable.WithMessage(fmt.Sprintf("cannot store %s in %d attempts", d.Digest, maxBlobRounds))
}

// noPeerError explains why no other node gives a blob.
type noPeerError struct{ error }

func (e noPeerError) Unwrap() error { return e.error }

// addToLease keeps a stored blob for as long as the lease in ctx lasts, which opening a writer does.
func (f *peerFetch) addToLease(ctx context.Context, ref string, d ocispec.Descriptor) error {
	if c8dimages.IsLayerType(d.MediaType) {
		return nil // its manifest is leased, and refers to it already
	}

	w, err := content.OpenWriter(ctx, f.store, content.WithRef(ref), content.WithDescriptor(d))
	if errdefs.IsAlreadyExists(err) {
		return nil
	}
	if err != nil {
		return err
	}

	_ = w.Close() // nothing was written
	return errdefs.ErrUnavailable.WithMessage(fmt.Sprintf("blob %s was removed meanwhile", d.Digest))
}

// errAskAgain means that a blob is not stored yet, and that this host is not the reason.
var errAskAgain = errors.New("ask again")

// copyBlob stores a blob whose first offset bytes have been written before.
func (f *peerFetch) copyBlob(
	ctx context.Context,
	ref string,
	d ocispec.Descriptor,
	blob engine.Blob,
	offset int64,
) error {
	w, err := content.OpenWriter(ctx, f.store, content.WithRef(ref), content.WithDescriptor(d))
	if errdefs.IsAlreadyExists(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer w.Close()

	status, err := w.Status()
	if err != nil {
		return err
	}

	switch status.Offset {
	case offset:
	case d.Size: // containerd has found the blob on the disk, where it awaited its collection
		offset = d.Size
	default: // another pull has written meanwhile
		return errAskAgain
	}

	rest := &restOfBlob{blob: blob, left: d.Size - offset}
	err = content.Copy(ctx, w, rest, d.Size, d.Digest)
	switch {
	case err == nil || ctx.Err() != nil:
		return err
	case rest.err != nil:
		blob.Reject(rest.err)
		return errAskAgain
	case !errdefs.IsFailedPrecondition(err):
		return err
	case offset == 0: // otherwise the wrong bytes may be those of another node
		blob.Reject(fmt.Errorf("it sent wrong bytes for %s", d.Digest))
	}

	_ = w.Close() // before the abort, which a writer would outlive
	if err := f.store.Abort(ctx, ref); err != nil && !errdefs.IsNotFound(err) {
		return err
	}

	return errAskAgain
}

// restOfBlob reads as many bytes as a blob lacks, and remembers why it could not.
type restOfBlob struct {
	blob io.Reader
	left int64
	err  error
}

func (r *restOfBlob) Read(p []byte) (int, error) {
	if r.left <= 0 {
		return 0, io.EOF
	}

	n, err := r.blob.Read(p[:min(int64(len(p)), r.left)])
	r.left -= int64(n)
	if err == nil || r.left == 0 {
		return n, nil
	}

	r.err = fmt.Errorf("%d bytes before the end of a blob: %w", r.left, err)
	return n, r.err
}

// Seek lets [content.Copy] resume. The reader is at that offset already.
func (r *restOfBlob) Seek(offset int64, _ int) (int64, error) { return offset, nil }

// readRoot describes the manifest or index of which only the digest is known, and keeps its text for storeBlob.
func (f *peerFetch) readRoot(ctx context.Context, lastResort bool) (ocispec.Descriptor, error) {
	want := f.root
	text, err := readStoredManifest(ctx, f.store, want)
	for err != nil {
		blob, openErr := f.transfer.Open(ctx, want, 0, lastResort)
		if openErr != nil {
			return ocispec.Descriptor{}, openErr
		}

		text, err = io.ReadAll(io.LimitReader(blob, maxManifestSize))
		if err == nil && want.Algorithm().FromBytes(text) != want {
			err = fmt.Errorf("it sent wrong bytes for %s", want)
		}
		if err != nil {
			blob.Reject(err)
		}

		_ = blob.Close() // it was only read
	}

	mediaType, err := detectMediaType(text)
	if err != nil {
		return ocispec.Descriptor{}, err
	}

	f.rootText = text
	return ocispec.Descriptor{MediaType: mediaType, Digest: want, Size: int64(len(text))}, nil
}

// readStoredManifest returns the text of a manifest or an index, whose size need not be known.
func readStoredManifest(ctx context.Context, store content.Store, d digest.Digest) ([]byte, error) {
	info, err := store.Info(ctx, d)
	if err != nil {
		return nil, err
	}
	if info.Size > maxManifestSize {
		return nil, fmt.Errorf("%s is too large for a manifest", d)
	}

	return content.ReadBlob(ctx, store, ocispec.Descriptor{Digest: d, Size: info.Size})
}

// detectMediaType returns the type of a manifest or an index. Those of the OCI need not state it.
func detectMediaType(text []byte) (string, error) {
	var m struct {
		MediaType string
		Manifests []json.RawMessage
		Layers    json.RawMessage
	}
	if err := json.Unmarshal(text, &m); err != nil {
		return "", fmt.Errorf("read a manifest: %w", err)
	}

	switch {
	case c8dimages.IsManifestType(m.MediaType), c8dimages.IsIndexType(m.MediaType):
		return m.MediaType, nil
	case m.MediaType != "":
		return "", fmt.Errorf("%q is no type of manifest", m.MediaType)
	case m.Manifests != nil:
		return ocispec.MediaTypeImageIndex, nil
	case m.Layers == nil:
		return "", errors.New("a manifest lists neither layers nor other manifests")
	}

	return ocispec.MediaTypeImageManifest, nil
}
