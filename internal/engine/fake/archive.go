package fake

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/rootfs"
)

// fileTree holds a container's files by absolute path. It does not model symlink resolution, users or mounts.
type fileTree map[string]file

type file struct {
	header tar.Header // Name is unused
	data   string
}

// baseFiles returns the files of every image that was not created by a commit.
func baseFiles() fileTree {
	t := fileTree{}
	for _, dir := range []string{"/", "/bin", "/etc", "/tmp"} {
		t[dir] = file{header: tar.Header{Typeflag: tar.TypeDir, Mode: 0o755, ModTime: time.Unix(0, 0)}}
	}

	t["/etc/mark"] = file{tar.Header{
		Typeflag: tar.TypeReg,
		Mode:     0o644,
		Size:     5,
		ModTime:  time.Unix(0, 0),
	}, "local"}
	return t
}

// containerFiles returns a container's files, which are its image's until it writes any. The caller must hold e.mu
// and must not modify the result.
func (e *Engine) containerFiles(c *ledger.Container) fileTree {
	if t := e.trees[c.ID]; t != nil {
		return t
	}
	return e.imageFiles(c.ImageID)
}

func (e *Engine) imageFiles(id string) fileTree {
	if img := e.committed[id]; img != nil {
		return img.files
	}
	return baseFiles()
}

func (e *Engine) findFile(name, p string) (*ledger.Container, fileTree, error) {
	c, err := e.ledger.Find(name)
	if err != nil {
		return nil, nil, err
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	t := e.containerFiles(c)
	if _, ok := t[path.Join("/", p)]; !ok {
		return c, t, ledger.Errorf(errdefs.ErrNotFound, "Could not find the file %s in container %s", p, name)
	}

	return c, t, nil
}

// StatFile implements engine.Archives.
func (e *Engine) StatFile(_ context.Context, name, p string) (container.PathStat, error) {
	_, t, err := e.findFile(name, p)
	if err != nil {
		return container.PathStat{}, err
	}
	return t.stat(path.Join("/", p)), nil
}

func (t fileTree) stat(p string) container.PathStat {
	f := t[p]
	return container.PathStat{
		Name:       path.Base(p),
		Size:       f.header.Size,
		Mode:       f.header.FileInfo().Mode(),
		Mtime:      f.header.ModTime,
		LinkTarget: f.header.Linkname,
	}
}

// ReadFiles implements engine.Archives.
func (e *Engine) ReadFiles(_ context.Context, name, p string, open func(container.PathStat) (io.Writer, error)) error {
	c, t, err := e.findFile(name, p)
	if err != nil {
		return err
	}

	top, err := rootfs.TopName(p)
	if err != nil {
		return err
	}

	p = path.Join("/", p)
	w, err := open(t.stat(p))
	if err != nil {
		return err
	}
	if err := t.pack(w, p, top, true); err != nil {
		return err
	}

	e.ledger.Report(c, "archive-path", nil)
	return nil
}

// pack archives the tree at p under the name base.
func (t fileTree) pack(w io.Writer, p, base string, includeRoot bool) error {
	tw := tar.NewWriter(w)
	for _, fullPath := range slices.Sorted(maps.Keys(t)) {
		rest, ok := strings.CutPrefix(fullPath, strings.TrimSuffix(p, "/"))
		if !ok || fullPath == p && !includeRoot || rest != "" && rest[0] != '/' {
			continue
		}

		f := t[fullPath]
		h := f.header
		h.Name = base + strings.TrimSuffix(rest, "/")
		if !includeRoot {
			h.Name = strings.TrimPrefix(rest, "/")
		}

		if h.Typeflag == tar.TypeDir {
			h.Name += "/"
		}

		if err := tw.WriteHeader(&h); err != nil {
			return err
		}
		if _, err := io.WriteString(tw, f.data); err != nil {
			return err
		}
	}

	return tw.Close()
}

// WriteFiles implements engine.Archives for uncompressed archives.
func (e *Engine) WriteFiles(_ context.Context, name, p string, archive io.Reader, o engine.WriteOptions) error {
	c, old, err := e.findFile(name, p)
	if err != nil {
		return err
	}

	destDir := path.Join("/", p)
	if old[destDir].header.Typeflag != tar.TypeDir {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "extraction point is not a directory")
	}
	if c.HostConfig.ReadonlyRootfs {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "container rootfs is marked read-only")
	}

	e.ledger.NoteEntry(c.ID)
	t := maps.Clone(old)
	err = t.unpack(archive, destDir, o.KeepKinds)
	e.mu.Lock()
	e.trees[c.ID] = t
	e.mu.Unlock()
	if err != nil {
		return err
	}

	e.ledger.Report(c, "extract-to-dir", nil)
	return nil
}

func (t fileTree) unpack(archive io.Reader, destDir string, keepKinds bool) error {
	for tr := tar.NewReader(archive); ; {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		name := path.Clean(h.Name)
		if !filepath.IsLocal(name) {
			return ledger.Errorf(errdefs.ErrInvalidArgument, "invalid entry name %q", h.Name)
		}

		fullPath := path.Join(destDir, name)
		original, ok := t[fullPath]
		isDir, wasDir := h.Typeflag == tar.TypeDir, original.header.Typeflag == tar.TypeDir
		switch {
		case ok && keepKinds && wasDir && !isDir:
			return ledger.Errorf(errdefs.ErrInvalidArgument,
				"cannot overwrite directory %q with non-directory %q", name, destDir)
		case ok && keepKinds && !wasDir && isDir:
			return ledger.Errorf(errdefs.ErrInvalidArgument,
				"cannot overwrite non-directory %q with directory %q", name, destDir)
		case ok && !isDir:
			maps.DeleteFunc(t, func(p string, _ file) bool { return strings.HasPrefix(p, fullPath+"/") })
		}

		for dir := path.Dir(fullPath); ; dir = path.Dir(dir) {
			if _, ok := t[dir]; ok {
				break
			}

			t[dir] = file{header: tar.Header{Typeflag: tar.TypeDir, Mode: 0o755}}
		}

		var data bytes.Buffer
		if _, err := io.Copy(&data, tr); err != nil {
			return err
		}

		t[fullPath] = file{*h, data.String()}
	}
}

// Export implements engine.Archives.
func (e *Engine) Export(_ context.Context, name string, w io.Writer) error {
	c, t, err := e.findFile(name, "/")
	if err != nil {
		return err
	}
	if err := t.pack(w, "/", "", false); err != nil {
		return err
	}

	e.ledger.Report(c, "export", nil)
	return nil
}

// Changes implements engine.Archives.
func (e *Engine) Changes(_ context.Context, name string) ([]container.FilesystemChange, error) {
	c, t, err := e.findFile(name, "/")
	if err != nil {
		return nil, err
	}

	e.mu.Lock()
	original := e.imageFiles(c.ImageID)
	e.mu.Unlock()

	kinds := map[string]container.ChangeType{}
	addChange := func(p string, kind container.ChangeType) {
		kinds[p] = kind
		for dir := path.Dir(p); dir != "/"; dir = path.Dir(dir) {
			if _, ok := kinds[dir]; !ok {
				kinds[dir] = container.ChangeModify
			}
		}
	}

	for p, f := range t {
		o, ok := original[p]
		switch {
		case !ok:
			addChange(p, container.ChangeAdd)
		case o.data != f.data || o.header.Typeflag != f.header.Typeflag || o.header.Mode != f.header.Mode:
			addChange(p, container.ChangeModify)
		}
	}

	for p := range original {
		if _, ok := t[p]; !ok {
			addChange(p, container.ChangeDelete)
		}
	}

	list := []container.FilesystemChange{}
	for _, p := range slices.Sorted(maps.Keys(kinds)) {
		list = append(list, container.FilesystemChange{Path: p, Kind: kinds[p]})
	}

	return list, nil
}

// MoveFiles implements engine.Engine.
func (e *Engine) MoveFiles(ctx context.Context, from, to string, o engine.MoveOptions) error {
	return e.ledger.MoveFiles(ctx, from, to, ledger.LayerHooks{
		MovedTo: func(c *ledger.Container) (string, error) {
			e.mu.Lock()
			defer e.mu.Unlock()
			return e.movedTo[c.ID], nil
		},
		Move: func(from, to *ledger.Container) error {
			e.mu.Lock()
			defer e.mu.Unlock()

			e.trees[from.ID], e.trees[to.ID] = e.trees[to.ID], e.trees[from.ID]
			e.movedTo[from.ID] = to.ID
			delete(e.movedTo, to.ID)

			if giver := e.processes[from.ID]; o.WithLog && giver != nil {
				e.processes[to.ID] = &process{log: giver.log, changed: make(chan struct{})}
				giver.log = nil
			}
			return nil
		},
	})
}
