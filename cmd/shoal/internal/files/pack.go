package files

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"io"
	"path"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/cmd/shoal/internal/source"
	"shoal.dev/shoal/internal/cluster"
)

var errChanged = errors.New("a file changed while it was copied: deploy again")

// hash returns the Source hash of the copy.
func (l *listing) hash(ctx context.Context) (string, error) {
	treeHash, err := l.tree.Hash(ctx)
	if err != nil {
		return "", describeReadError(err)
	}
	return l.sourceOf(treeHash)
}

// sourceOf adds to a tree's hash what else decides the image's files. A change here would replace the tasks of every
// service with a copy.
func (c Copy) sourceOf(treeHash string) (string, error) {
	return source.Of(treeHash, []any{"files", subpathOf(c.Source), c.isFile, c.uid, c.gid})
}

// writeLayer writes the files as an image's layer, all with the given time, and returns their Source hash.
func (l *listing) writeLayer(w io.Writer, at time.Time) (string, error) {
	adjust := func(h *tar.Header) {
		h.Name = l.nameInImage(h.Name)
		h.Uid, h.Gid = l.uid, l.gid
		h.ModTime = at
	}

	layer := tar.NewWriter(w)
	if !l.isFile {
		top := &tar.Header{Typeflag: tar.TypeDir, Mode: 0o755}
		adjust(top)
		if err := layer.WriteHeader(top); err != nil {
			return "", err
		}
	}

	treeHash, err := l.tree.Pack(layer, adjust)
	if err != nil {
		return "", err
	}
	if err := layer.Close(); err != nil {
		return "", err
	}

	return l.sourceOf(treeHash)
}

// image is an OCI image of a listing, with one layer. It holds no data: the files are read again when it is written.
type image struct {
	*listing
	at         time.Time
	sourceHash string
	layer      ocispec.Descriptor
	manifest   ocispec.Descriptor
	texts      []archiveFile // all of the archive but the layer
}

type archiveFile struct {
	name string
	data []byte
}

// newImage reads the files to learn their digest. They get the given time, so that caches notice a change.
func newImage(ctx context.Context, l *listing, stack string, at time.Time) (*image, error) {
	at = at.UTC().Truncate(time.Second)
	sum := digest.Canonical.Digester()
	counter := &countingWriter{w: sum.Hash(), onWrite: func(int64) error { return context.Cause(ctx) }}
	hash, err := l.writeLayer(counter, at)
	if err != nil {
		return nil, err
	}

	img := &image{listing: l, at: at, sourceHash: hash}
	img.layer = ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: sum.Digest(), Size: counter.written}

	// Without a platform the image fits any node. The label keeps two stacks from sharing a record.
	config := img.addBlob(ocispec.MediaTypeImageConfig, ocispec.Image{
		Created: &at,
		Config:  ocispec.ImageConfig{Labels: map[string]string{cluster.LabelStack: stack}},
		RootFS:  ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{img.layer.Digest}},
	})

	version := specs.Versioned{SchemaVersion: 2}
	img.manifest = img.addBlob(ocispec.MediaTypeImageManifest, ocispec.Manifest{
		Versioned: version,
		MediaType: ocispec.MediaTypeImageManifest,
		Config:    config,
		Layers:    []ocispec.Descriptor{img.layer},
	})

	index := ocispec.Index{Versioned: version, Manifests: []ocispec.Descriptor{img.manifest}}
	img.texts = append(img.texts,
		archiveFile{ocispec.ImageIndexFile, encode(index)},
		archiveFile{ocispec.ImageLayoutFile, encode(ocispec.ImageLayout{Version: ocispec.ImageLayoutVersion})})
	return img, nil
}

func (img *image) addBlob(mediaType string, v any) ocispec.Descriptor {
	data := encode(v)
	d := ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(data), Size: int64(len(data))}
	img.texts = append(img.texts, archiveFile{blobName(d), data})
	return d
}

func encode(v any) []byte {
	data, _ := json.Marshal(v) // these types have nothing that could fail
	return data
}

func blobName(d ocispec.Descriptor) string {
	return path.Join(ocispec.ImageBlobsDir, d.Digest.Algorithm().String(), d.Digest.Encoded())
}

// writeArchive writes the image in the OCI layout. The index comes last, so that an archive that ends early is invalid.
func (img *image) writeArchive(w io.Writer) error {
	archive := tar.NewWriter(w)
	layer := &tar.Header{Name: blobName(img.layer), Size: img.layer.Size, Mode: 0o644}
	if err := archive.WriteHeader(layer); err != nil {
		return err
	}

	hash, err := img.writeLayer(archive, img.at)
	if err != nil {
		return err
	}
	if hash != img.sourceHash {
		return errChanged
	}

	for _, f := range img.texts {
		if err := archive.WriteHeader(&tar.Header{Name: f.name, Size: int64(len(f.data)), Mode: 0o644}); err != nil {
			return err
		}
		if _, err := archive.Write(f.data); err != nil {
			return err
		}
	}

	return archive.Close()
}

// countingWriter counts the bytes that it passes on.
type countingWriter struct {
	w       io.Writer
	written int64
	onWrite func(written int64) error // an error ends the writing
}

func (c *countingWriter) Write(data []byte) (int, error) {
	n, err := c.w.Write(data)
	c.written += int64(n)
	if err != nil {
		return n, err
	}
	return n, c.onWrite(c.written)
}
