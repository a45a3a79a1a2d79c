package upload

import (
	"archive/tar"
	"bytes"
	"context"
	"io"
	"io/fs"
	"path"
	"slices"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/filelist"
)

// hashedListing is a listing whose files have been read.
type hashedListing struct {
	*listing
	// sourceHash is the Source of its image.
	sourceHash string
}

// hash reads the files. A change to what it covers would replace the tasks of every service with a ./ mount.
func (l *listing) hash(ctx context.Context) (*hashedListing, error) {
	treeHash, err := l.tree.Hash(ctx)
	if err != nil {
		return nil, describeReadError(err)
	}

	options := []any{"files", cluster.PathInImage(l.Source), l.isFile, l.uid, l.gid}
	if l.topMode != defaultFolderMode || len(l.owners) > 0 {
		options = append(options, l.topMode, l.owners)
	}

	hash, err := source.Of(treeHash, options)
	return &hashedListing{l, hash}, err
}

// listEntries returns the files, with paths relative to the source. The top comes first.
func (l *hashedListing) listEntries() []filelist.Entry {
	all := make([]filelist.Entry, 0, len(l.tree.Entries)+1)
	add := func(name string, e filelist.Entry) {
		e.UID, e.GID, e.IsTracked = l.uid, l.gid, l.isTracked(name)
		if owner, ok := l.owners[l.nameInImage(name)]; ok {
			e.UID, e.GID = owner.UID, owner.GID
		}
		if e.IsTracked { // each clone has other times
			e.Time = 0
		}
		all = append(all, e)
	}

	if !l.isFile {
		add(".", filelist.Entry{Path: ".", Content: filelist.Folder, Mode: l.topMode.Perm()})
	}
	for i, e := range l.tree.Entries {
		entry := filelist.Entry{
			Path:    e.Path,
			Content: filelist.Folder,
			Size:    e.Size,
			Mode:    e.Mode.Perm(),
		}
		switch e.Mode.Type() {
		case 0:
			entry.Content, entry.Time = filelist.File(l.tree.Sum(i)), e.ModTime.Unix()
		case fs.ModeSymlink:
			entry.Content = filelist.Link(e.Link)
		}
		if l.isFile {
			entry.Path = "."
		}
		add(e.Path, entry)
	}
	return all
}

// layer is what an image of a source adds to its base.
type layer struct {
	files   *hashedListing
	entries []filelist.Entry
	// changed has the indexes of the entries to write, and deleted the paths in the image to remove.
	changed []int
	deleted []string
	size    int64 // of the changed files, in bytes
	// delivery is the encoded list for a lasting folder.
	delivery []byte
}

// planLayer compares the files with the entries of a base, which may have none.
func (l *hashedListing) planLayer(base []filelist.Entry) *layer {
	out := &layer{files: l, entries: l.listEntries()}
	if l.isLarge() {
		out.entries = []filelist.Entry{{Path: ".", Content: filelist.Folder, Mode: 0o755}} // a task mounts it
	}

	had := make(map[string]filelist.Entry, len(base))
	for _, e := range base {
		had[e.Path] = e
	}

	// A layer must name the folders of what it changes, or they would lose their modes and owners.
	top, isNeeded := cluster.PathInImage(l.Source), map[string]bool{}
	need := func(name string) {
		for ; !isNeeded[name]; name = path.Dir(name) {
			isNeeded[name] = true
		}
	}

	has := make(map[string]filelist.Content, len(out.entries))
	for _, e := range out.entries {
		name := path.Join(top, e.Path)
		has[name] = e.Content
		if had[name].Content != e.Content || !had[name].HasSameAccess(e) {
			need(name)
		}
	}
	for _, e := range base {
		if has[e.Path] == filelist.Absent && has[path.Dir(e.Path)] == filelist.Folder {
			out.deleted = append(out.deleted, e.Path)
			need(path.Dir(e.Path))
		}
	}

	for i, e := range out.entries {
		if isNeeded[path.Join(top, e.Path)] {
			out.changed, out.size = append(out.changed, i), out.size+e.Size
		}
	}
	return out
}

// write writes the layer as a tar archive. All entries get the given time, so that caches notice a change.
func (l *layer) write(w io.Writer, at time.Time) error {
	archive, top := tar.NewWriter(w), cluster.PathInImage(l.files.Source)
	for _, i := range l.changed {
		e := l.entries[i]
		header := &tar.Header{
			Typeflag: tar.TypeReg,
			Name:     path.Join(top, e.Path),
			Size:     e.Size,
			Mode:     int64(e.Mode),
			Uid:      e.UID,
			Gid:      e.GID,
			ModTime:  at,
		}
		if target, isLink := e.Content.Target(); isLink {
			header.Typeflag, header.Linkname = tar.TypeSymlink, target
		} else if e.Content == filelist.Folder {
			header.Typeflag = tar.TypeDir
		}

		err := archive.WriteHeader(header)
		if err == nil && e.Content.IsFile() {
			err = l.files.tree.WriteFile(archive, i-(len(l.entries)-len(l.files.tree.Entries)))
		}
		if err != nil {
			return err
		}
	}

	for _, name := range l.deleted {
		whiteout := path.Join(path.Dir(name), whiteoutPrefix+path.Base(name))
		if err := archive.WriteHeader(&tar.Header{Name: whiteout, Mode: 0o600, ModTime: at}); err != nil {
			return err
		}
	}

	if l.delivery != nil {
		header := &tar.Header{
			Name:    filelist.DeliveryName,
			Mode:    0o600,
			Size:    int64(len(l.delivery)),
			ModTime: at,
		}
		if err := archive.WriteHeader(header); err != nil {
			return err
		}
		if _, err := archive.Write(l.delivery); err != nil {
			return err
		}
	}
	return archive.Close()
}

// addDelivery makes the layer that of a lasting folder.
func (l *layer) addDelivery(d *filelist.Delivery) error {
	var encoded bytes.Buffer
	err := filelist.Encode(&encoded, d)
	l.delivery = encoded.Bytes()
	return err
}

// hasUntracked reports whether the source has a file that Git does not track.
func (l *listing) hasUntracked() bool {
	return slices.ContainsFunc(l.tree.Entries, func(e source.Entry) bool {
		return !e.Mode.IsDir() && !l.isTracked(e.Path)
	})
}
