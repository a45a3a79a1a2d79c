package images

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/filelist"
)

// The node that imports files notes what they are, so that the next import need only add a layer with the changes. It
// makes that index itself: an admin's deploy may build on the image of an operator, whose word would not do.

const (
	// These labels of a manifest name the index of all its layers, and that of the first. They keep both from collection.
	labelIndex      = "containerd.io/gc.ref.content.files"
	labelFirstIndex = "containerd.io/gc.ref.content.first-files"
	// maxFileLayers is the number of layers at which an import builds on the first one again.
	maxFileLayers = 32

	whiteoutPrefix = ".wh."
)

// fileIndex has the entries of an image, by path.
type fileIndex map[string]filelist.Entry

// filesBase is what an import builds on. The zero value is nothing.
type filesBase struct {
	layers     []ocispec.Descriptor
	index      []filelist.Entry
	firstIndex string // its digest
}

// ListFiles implements engine.ImageArchives.
func (s *Service) ListFiles(ctx context.Context, id, owner string) ([]filelist.Entry, error) {
	base, err := s.readFilesBase(s.withNamespace(ctx), id, owner)
	return base.index, err
}

func (s *Service) readFilesBase(ctx context.Context, id, owner string) (base filesBase, err error) {
	store := s.client.ContentStore()
	info, err := store.Info(ctx, digest.Digest(id))
	if err != nil || info.Labels[labelIndex] == "" || info.Labels[engine.MadeForLabel(owner)] == "" {
		return base, ledger.Errorf(errdefs.ErrNotFound, "this node has no list of the files in image %s", id)
	}

	var manifest ocispec.Manifest
	if err := s.readJSON(ctx, ocispec.Descriptor{Digest: info.Digest, Size: info.Size}, &manifest); err != nil {
		return base, err
	}

	index := info.Labels[labelIndex]
	base.layers, base.firstIndex = manifest.Layers, info.Labels[labelFirstIndex]
	if len(base.layers) >= maxFileLayers {
		base.layers, index = base.layers[:1], base.firstIndex
	}

	blob, err := store.ReaderAt(ctx, ocispec.Descriptor{Digest: digest.Digest(index)})
	if err != nil {
		return base, err
	}
	defer blob.Close()

	data := make([]byte, blob.Size()) // each read is a call to containerd
	if _, err := io.ReadFull(content.NewReader(blob), data); err != nil {
		return base, err
	}
	return base, filelist.Decode(bytes.NewReader(data), &base.index)
}

// addLayer applies a layer to the index. It reports false for one that has more than files, folders, links and
// deletions at plain paths, because the index may then differ from the unpacked image.
func (index fileIndex) addLayer(layer io.Reader) bool {
	files := tar.NewReader(layer)
	for len(index) <= filelist.MaxEntries {
		header, err := files.Next()
		if err != nil {
			return errors.Is(err, io.EOF)
		}

		name := strings.TrimSuffix(header.Name, "/")
		deleted, isDeletion := strings.CutPrefix(path.Base(name), whiteoutPrefix)
		if !index.isPlain(name, header) || (isDeletion && !index.isPlain(path.Dir(name)+"/"+deleted, header)) {
			return false
		}
		if isDeletion {
			index.remove(path.Join(path.Dir(name), deleted))
			continue
		}

		e := filelist.Entry{
			Path: name,
			Size: header.Size,
			Mode: fs.FileMode(header.Mode),
			UID:  header.Uid,
			GID:  header.Gid,
		}
		switch header.Typeflag {
		case tar.TypeDir:
			e.Content = filelist.Folder
		case tar.TypeSymlink:
			e.Content = filelist.Link(header.Linkname)
		case tar.TypeReg:
			hash := sha256.New()
			if _, err := io.Copy(hash, files); err != nil {
				return false
			}
			e.Content = filelist.File(hash.Sum(nil))
		default:
			return false
		}

		if e.Content != filelist.Folder {
			index.remove(name)
		}
		index[name] = e
	}
	return false
}

// isPlain reports whether an entry of a layer means no more than its path says.
func (index fileIndex) isPlain(name string, header *tar.Header) bool {
	name = strings.TrimPrefix(name, "./")
	if !filelist.IsValidPath(name) || name == "." || strings.Contains(name, whiteoutPrefix+whiteoutPrefix) {
		return false
	}

	for key := range header.PAXRecords {
		if strings.Contains(key, ".") { // a vendor's record, such as an extended attribute
			return false
		}
	}

	for dir := path.Dir(name); dir != "."; dir = path.Dir(dir) {
		if above, exists := index[dir]; exists {
			return above.Content == filelist.Folder
		}
	}
	return true
}

func (index fileIndex) remove(name string) {
	if index[name].Content == filelist.Folder {
		maps.DeleteFunc(index, func(other string, _ filelist.Entry) bool { return strings.HasPrefix(other, name+"/") })
	}
	delete(index, name)
}

// storeIndex gives a manifest its index. ctx must carry a lease.
func (s *Service) storeIndex(ctx context.Context, manifest digest.Digest, index fileIndex, base filesBase) error {
	entries := slices.SortedFunc(maps.Values(index), func(a, b filelist.Entry) int {
		return strings.Compare(a.Path, b.Path)
	})

	var encoded bytes.Buffer
	if err := filelist.Encode(&encoded, entries); err != nil {
		return err
	}

	store := s.client.ContentStore()
	blob := ocispec.Descriptor{Digest: digest.FromBytes(encoded.Bytes()), Size: int64(encoded.Len())}
	if err := content.WriteBlob(ctx, store, "shoal-index-"+ledger.NewID(), &encoded, blob); err != nil {
		return err
	}

	labels := map[string]string{labelIndex: blob.Digest.String(), labelFirstIndex: base.firstIndex}
	if len(base.layers) == 0 {
		labels[labelFirstIndex] = blob.Digest.String()
	}

	info := content.Info{Digest: manifest, Labels: labels}
	_, err := store.Update(ctx, info, "labels."+labelIndex, "labels."+labelFirstIndex)
	return err
}
