package upload

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/filelist"
)

// PullOptions configures [Sync.Pull].
type PullOptions struct {
	// IsOfSetAside brings the latest versions that pushes have replaced.
	IsOfSetAside bool
	// Confirm returns an error unless these local changes may be overwritten.
	Confirm func(ctx context.Context, paths []string) error
}

// Pull brings the server's files at and below local paths, or else all that containers have changed. It returns what it
// has changed here.
func (s *Sync) Pull(ctx context.Context, paths []string, o PullOptions) (pulled []Difference, _ error) {
	scopes, err := s.findScopes(ctx, paths)
	if err != nil {
		return nil, err
	}

	var overwritten []string
	wanted := make([][]Difference, len(scopes))
	for i, sc := range scopes {
		wanted[i], err = s.compare(ctx, sc, o.IsOfSetAside)
		if err != nil {
			return nil, err
		}

		wanted[i] = slices.DeleteFunc(wanted[i], func(d Difference) bool { return !isPulled(sc, d, o.IsOfSetAside) })
		for _, d := range wanted[i] {
			if d.Here != filelist.Absent && d.Here != d.Agreed {
				overwritten = append(overwritten, d.Format())
			}
		}
	}
	if len(overwritten) > 0 {
		if err := o.Confirm(ctx, overwritten); err != nil {
			return nil, err
		}
	}

	for i, sc := range scopes {
		if len(wanted[i]) > 0 {
			if err := s.pullScope(ctx, sc, wanted[i], o.IsOfSetAside); err != nil {
				return pulled, err
			}
		}
		pulled = append(pulled, wanted[i]...)
	}
	return pulled, nil
}

// isPulled reports whether a pull copies or deletes the file of a difference. It never deletes a file that the server
// has never had.
func isPulled(sc scope, d Difference, isOfSetAside bool) bool {
	switch {
	case isInGitFolder(d.relative) && !isInGitFolder(sc.relative): // a container may have put a hook there
		return false
	case d.Server == filelist.Absent:
		return d.Agreed != filelist.Absent && !isOfSetAside
	case sc.isNamed, isOfSetAside, d.IsChangedOnServer():
		return true
	}
	return d.Here == filelist.Absent && !d.base.IsTracked // as in a new clone
}

func isInGitFolder(name string) bool {
	return slices.Contains(strings.Split(strings.ToLower(name), "/"), ".git")
}

// IsOpen reports whether a container was writing to the file, as far as the node was asked.
func (d Difference) IsOpen() bool { return d.isOpen }

// pullScope gives the local files the server's content, and records that this clone has seen those versions.
func (s *Sync) pullScope(ctx context.Context, sc scope, wanted []Difference, isOfSetAside bool) (err error) {
	// The root is the folder above the mounted path, which may be a file, or missing.
	top := s.Stack.localPath(sc.Path)
	if resolved, err := filepath.EvalSymlinks(top); err == nil {
		top = resolved
	}

	isFile := sc.kind == regularFile || (wanted[0].relative == "." && wanted[0].Server != filelist.Folder)
	dir, name := top, "."
	if isFile {
		dir, name = filepath.Dir(top), filepath.Base(top)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}

	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	pulled := s.Stack.readPulled(sc.remote)
	if !isOfSetAside {
		defer func() { err = errors.Join(err, s.Stack.writePulled(sc.remote, pulled)) }()
	}

	query, expected := filelist.Query{IsOfSetAside: isOfSetAside}, map[string]Difference{}
	var size int64
	for _, d := range slices.Backward(wanted) {
		inFolder := path.Join(sc.Subpath, d.relative)
		if d.Server != filelist.Absent {
			query.Lists, expected[inFolder], size = append(query.Lists, inFolder), d, size+d.serverSize
			continue
		}

		// A folder stays while it has other files.
		if err := root.Remove(filepath.Join(name, d.relative)); err != nil && d.Here != filelist.Folder {
			return err
		}
		pulled[inFolder] = filelist.Absent
	}
	slices.Reverse(query.Lists)

	step := s.Stack.Progress.StartQuietly("Getting " + sc.name() + " from " + sc.remote.node.Name)
	defer step.End("")

	response, err := sc.remote.post(ctx, shoalapi.PathFolderPull, query)
	if err != nil {
		return err
	}
	defer response.Close()

	archive := tar.NewReader(io.TeeReader(response, newMeter(step, size)))
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		d, isExpected := expected[header.Name]
		if !isExpected {
			return fmt.Errorf("node %s has sent %q, which was not asked for", sc.remote.node.Name, header.Name)
		}

		content, err := writeLocal(root, filepath.Join(name, d.relative), header, archive)
		if err != nil {
			return fmt.Errorf("%s: %w", d.Format(), err)
		}
		pulled[header.Name] = content
	}
}

// writeLocal puts an entry of an archive at a path in root, and returns its content.
// A file appears whole or not at all.
func writeLocal(root *os.Root, name string, header *tar.Header, data io.Reader) (content filelist.Content, err error) {
	if err := root.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return "", err
	}

	// A file that is here already keeps its mode and its owner.
	mode, uid, gid := fs.FileMode(header.Mode).Perm(), header.Uid, header.Gid
	if info, err := root.Lstat(name); err == nil && info.Mode().Type() == header.FileInfo().Mode().Type() {
		mode = info.Mode().Perm()
		uid, gid = source.OwnerOf(info)
	}

	staged := name + ".shoal-pull"
	_ = root.Remove(staged) // left by an interrupted pull
	switch header.Typeflag {
	case tar.TypeDir:
		if info, err := root.Lstat(name); err == nil && !info.IsDir() {
			_ = root.Remove(name) // or else the next call fails
		}
		content, staged, err = filelist.Folder, name, root.MkdirAll(name, mode|0o700)
	case tar.TypeSymlink:
		content, err = filelist.Link(header.Linkname), root.Symlink(header.Linkname, staged)
	default:
		content, err = createFile(root, staged, mode|0o600, data)
		if err == nil {
			err = root.Chtimes(staged, time.Time{}, header.ModTime)
		}
	}

	// Only root can give files away, which `--mounts bind` then needs.
	if err == nil && os.Geteuid() == 0 {
		err = root.Lchown(staged, uid, gid)
	}
	if err == nil && staged != name {
		err = root.Rename(staged, name)
	}
	if err != nil && staged != name {
		_ = root.Remove(staged) // the first error says more
	}
	return content, err
}

func createFile(root *os.Root, name string, mode fs.FileMode, data io.Reader) (filelist.Content, error) {
	file, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return "", err
	}

	hash := sha256.New()
	_, err = io.Copy(io.MultiWriter(file, hash), data)
	return filelist.File(hash.Sum(nil)), errors.Join(err, file.Close())
}
