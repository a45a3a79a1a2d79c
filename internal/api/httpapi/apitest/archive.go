package apitest

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// Files is a file system shared by all containers of an Engine. Its directories are "/", "/tmp" and the parents of
// its files.
type Files struct {
	Text        map[string]string   // contents by path
	LastOptions engine.WriteOptions // from the last WriteFiles
}

func (f *Engine) stat(name, p string) (container.PathStat, error) {
	if _, err := f.findContainer(name); err != nil {
		return container.PathStat{}, err
	}

	absPath := path.Join("/", p)
	f.mu.Lock()
	defer f.mu.Unlock()

	if text, ok := f.Files.Text[absPath]; ok {
		return container.PathStat{Name: path.Base(absPath), Size: int64(len(text)), Mode: 0o644}, nil
	}

	for other := range f.Files.Text {
		if strings.HasPrefix(other, strings.TrimSuffix(absPath, "/")+"/") {
			return container.PathStat{Name: path.Base(absPath), Mode: fs.ModeDir | 0o755}, nil
		}
	}

	if absPath == "/" || absPath == "/tmp" {
		return container.PathStat{Name: path.Base(absPath), Mode: fs.ModeDir | 0o755}, nil
	}

	return container.PathStat{}, errdefs.ErrNotFound.WithMessage(
		"Could not find the file " + p + " in container " + name)
}

// StatFile implements engine.Archives.
func (f *Engine) StatFile(_ context.Context, name, p string) (container.PathStat, error) {
	return f.stat(name, p)
}

// ReadFiles implements engine.Archives.
func (f *Engine) ReadFiles(_ context.Context, name, p string, open func(container.PathStat) (io.Writer, error)) error {
	st, err := f.stat(name, p)
	if err != nil {
		return err
	}

	w, err := open(st)
	if err != nil {
		return err
	}

	return f.writeTar(w, path.Join("/", p), path.Base(path.Join("/", p)))
}

func (f *Engine) writeTar(w io.Writer, absPath, base string) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	a := tar.NewWriter(w)
	if _, ok := f.Files.Text[absPath]; !ok && absPath != "/" {
		if err := a.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: base + "/", Mode: 0o755}); err != nil {
			return err
		}
	}

	for _, p := range slices.Sorted(maps.Keys(f.Files.Text)) {
		rest, ok := strings.CutPrefix(p, strings.TrimSuffix(absPath, "/"))
		if !ok || rest != "" && rest[0] != '/' {
			continue
		}

		text := f.Files.Text[p]
		if err := a.WriteHeader(&tar.Header{
			Typeflag: tar.TypeReg,
			Name:     base + rest,
			Mode:     0o644,
			Size:     int64(len(text)),
		}); err != nil {
			return err
		}
		if _, err := io.WriteString(a, text); err != nil {
			return err
		}
	}

	return a.Close()
}

// WriteFiles implements engine.Archives.
func (f *Engine) WriteFiles(_ context.Context, name, p string, archive io.Reader, o engine.WriteOptions) error {
	st, err := f.stat(name, p)
	if err != nil {
		return err
	}
	if !st.Mode.IsDir() {
		return errdefs.ErrInvalidArgument.WithMessage("extraction point is not a directory")
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	f.Files.LastOptions = o
	for a := tar.NewReader(archive); ; {
		h, err := a.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		b, err := io.ReadAll(a)
		if err != nil {
			return err
		}

		if h.Typeflag == tar.TypeReg {
			f.Files.Text[path.Join("/", p, h.Name)] = string(b)
		}
	}
}

// Export implements engine.Archives.
func (f *Engine) Export(_ context.Context, name string, w io.Writer) error {
	if _, err := f.findContainer(name); err != nil {
		return err
	}
	return f.writeTar(w, "/", "")
}

// Changes implements engine.Archives.
func (f *Engine) Changes(_ context.Context, name string) ([]container.FilesystemChange, error) {
	if _, err := f.findContainer(name); err != nil {
		return nil, err
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	var list []container.FilesystemChange
	for _, p := range slices.Sorted(maps.Keys(f.Files.Text)) {
		list = append(list, container.FilesystemChange{Kind: container.ChangeAdd, Path: p})
	}

	return list, nil
}
