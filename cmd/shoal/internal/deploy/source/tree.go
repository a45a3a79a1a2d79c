// Package source reads the local files that an image is made of, and names them by a hash: the image's Source. A
// deploy that finds that Source among the swarm's images sends nothing and builds nothing.
//
//  1. [Scan] lists a folder, or one file, as a [Tree], and refuses one that is too large.
//  2. [Tree.Hash] covers paths, modes, link targets and content, but neither times nor owners.
//  3. [Of] adds the options by which the image is made, and gives the Source.
//  4. If no image has it, [Tree.WriteFile] writes the files that the node lacks.
//
// Content is never converted, so a checkout with other line ends is another Source.
package source

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/lib/text"
)

// Limit bounds the bytes of a [Tree], and its files and folders.
type Limit struct {
	Size    int64
	Entries int
}

// Tree is a list of files on this machine.
type Tree struct {
	Root    string  // the folder that the entries' paths start from
	Entries []Entry // a folder comes before its content
	Size    int64   // of all files, in bytes

	scannedAt time.Time
	sums      []sum // of the entries, once they are hashed
}

// Entry is a file, a folder or a symbolic link.
type Entry struct {
	Path     string // with slashes
	Mode     fs.FileMode
	Size     int64  // of a file
	Link     string // the target of a link, with slashes
	ModTime  time.Time
	UID, GID int

	changed int64 // see changeTime
}

// Choice is a [Filter]'s decision on a path.
type Choice int

// The choices of a [Filter].
const (
	Take Choice = iota
	// Skip leaves out a file, or a folder with all that is in it.
	Skip
	// Search leaves out a file, and takes a folder only if something in it is taken.
	Search
)

// Filter chooses the entries of a [Tree] by their paths. It sees a folder before its content.
type Filter func(name string, isDir bool) Choice

// Scan lists what filter takes of a folder, or everything if filter is nil. If root is a file, the tree has that one
// entry. Only root itself is followed if it is a link. Sockets, pipes and devices are left out. Past the limit,
// Scan returns a [*TooLargeError].
func Scan(ctx context.Context, root string, filter Filter, limit Limit) (*Tree, error) {
	root, err := filepath.EvalSymlinks(root)
	if err != nil {
		return nil, err
	}

	info, err := os.Stat(root)
	if err != nil {
		return nil, err
	}

	s := &scanner{tree: &Tree{Root: root, scannedAt: time.Now()}, filter: filter, limit: limit}
	if info.IsDir() {
		err = s.addContent(ctx, "")
	} else {
		s.tree.Root = filepath.Dir(root)
		err = s.add(ctx, info.Name(), fs.FileInfoToDirEntry(info), Take)
	}
	if err != nil {
		return nil, err
	}

	if s.tree.Size > limit.Size || len(s.tree.Entries) > limit.Entries {
		return nil, newTooLargeError(s.tree, limit)
	}

	return s.tree, nil
}

type scanner struct {
	tree   *Tree
	filter Filter
	limit  Limit
}

// addContent adds what is in a folder, sorted by name.
func (s *scanner) addContent(ctx context.Context, dir string) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	children, err := os.ReadDir(s.tree.localPath(dir))
	if err != nil {
		return err
	}

	for _, child := range children {
		name, choice := path.Join(dir, child.Name()), Take
		if s.filter != nil {
			choice = s.filter(name, child.IsDir())
		}
		if choice == Skip || choice == Search && !child.IsDir() || len(s.tree.Entries) > s.limit.Entries {
			continue
		}

		if err := s.add(ctx, name, child, choice); err != nil {
			return err
		}
	}

	return nil
}

func (s *scanner) add(ctx context.Context, name string, d fs.DirEntry, choice Choice) error {
	info, err := d.Info()
	if err != nil {
		return err
	}

	t := s.tree
	e := Entry{Path: name, Mode: portableMode(info.Mode(), runtime.GOOS), ModTime: info.ModTime()}
	e.UID, e.GID = OwnerOf(info)
	switch info.Mode().Type() {
	case 0:
		e.Size, e.changed = info.Size(), changeTime(info)
	case fs.ModeSymlink:
		target, err := os.Readlink(t.localPath(name))
		if err != nil {
			return err
		}

		e.Link = filepath.ToSlash(target)
	case fs.ModeDir:
	default:
		return nil
	}

	t.Entries = append(t.Entries, e)
	t.Size += e.Size
	if !e.Mode.IsDir() {
		return nil
	}

	before := len(t.Entries)
	if err := s.addContent(ctx, name); err != nil {
		return err
	}
	if choice == Search && len(t.Entries) == before {
		t.Entries = t.Entries[:before-1]
	}

	return nil
}

// portableMode returns the mode that a file of the system goos has in an image. Windows has no bit for programs, so
// its files all get one, as in Docker. The permissions of links mean nothing, and differ between systems.
func portableMode(mode fs.FileMode, goos string) fs.FileMode {
	switch {
	case mode&fs.ModeSymlink != 0:
		return fs.ModeSymlink | fs.ModePerm
	case goos == "windows":
		return mode.Type() | 0o755
	}
	return mode
}

func (t *Tree) localPath(name string) string { return filepath.Join(t.Root, filepath.FromSlash(name)) }

// TooLargeError describes a tree that is past a limit. Its text goes after the tree's name.
type TooLargeError struct {
	excess  string
	largest []string
}

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("has %s; the largest parts are %s", e.excess, strings.Join(e.largest, ", "))
}

func newTooLargeError(t *Tree, limit Limit) *TooLargeError {
	weigh, format := func(e Entry) int64 { return e.Size }, text.Size
	excess := fmt.Sprintf("%s, more than the limit of %s", text.Size(t.Size), text.Size(limit.Size))
	if t.Size <= limit.Size {
		weigh, format = func(Entry) int64 { return 1 }, func(n int64) string { return fmt.Sprint(n, " files") }
		excess = fmt.Sprintf("more than the limit of %d files", limit.Entries)
	}

	weights := map[string]int64{}
	for _, e := range t.Entries {
		top, _, isBelow := strings.Cut(e.Path, "/")
		if isBelow || e.Mode.IsDir() {
			top += "/"
		}
		weights[top] += weigh(e)
	}

	names := slices.SortedFunc(maps.Keys(weights), func(a, b string) int {
		return cmp.Or(cmp.Compare(weights[b], weights[a]), cmp.Compare(a, b))
	})

	err := &TooLargeError{excess: excess}
	for _, name := range names[:min(3, len(names))] {
		if weights[name]*100 > weights[names[0]] {
			err.largest = append(err.largest, fmt.Sprintf("%s (%s)", name, format(weights[name])))
		}
	}

	return err
}

// ShortPath returns a local path as short as the working directory allows.
func ShortPath(name string) string {
	dir, _ := os.Getwd() // without one, the path stays as it is
	if relative, err := filepath.Rel(dir, name); err == nil && len(relative) < len(name) {
		return relative
	}
	return name
}
