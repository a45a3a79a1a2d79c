// Package durabletest simulates power cuts for code that writes through package durable, and checks specimens of
// stored formats.
package durabletest

import (
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"shoal.dev/shoal/internal/lib/durable"
)

// inode holds what was last synced of a file or directory.
type inode struct {
	isDir   bool
	content content
	entries map[string]*inode
}

// image maps the paths that a power cut leaves to their content. Those of directories end in a slash.
type image map[string]content

// content is a file without its trailing zeros, of which a database has megabytes.
type content struct {
	head string
	size int64
}

// Disk tracks what a power cut would leave of a directory. A file that was never synced is left empty. Changes to a
// directory since its last sync are either all lost or all kept.
type Disk struct {
	t    testing.TB
	root string
	stop func()

	mu     sync.Mutex
	inodes map[uint64]*inode
	cuts   []image
}

// Watch tracks root, whose present content counts as synced. Tests that use it cannot run in parallel.
func Watch(t testing.TB, root string) *Disk {
	d := &Disk{t: t, root: root, inodes: map[uint64]*inode{}}
	d.markSynced(root, true)
	d.stop = durable.Observe(d.onSync)
	t.Cleanup(d.stop)
	return d
}

// Cut returns a new directory with only what has been synced so far.
func (d *Disk) Cut() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.writeImage(d.capture(false))
}

// Synced records a sync of path that bypassed package durable, such as a database's commit.
func (d *Disk) Synced(path string) { d.onSync(path, false) }

// AllCuts stops tracking. It returns a new directory for each state that a cut before or after any sync could leave.
func (d *Disk) AllCuts() []string {
	d.stop()
	d.mu.Lock()
	defer d.mu.Unlock()

	if len(d.cuts) == 0 {
		d.t.Fatalf("nothing in %s was synced", d.root)
	}

	d.recordCuts()
	var dirs []string
	for _, img := range d.cuts {
		dirs = append(dirs, d.writeImage(img))
	}

	return dirs
}

func (d *Disk) onSync(path string, tree bool) {
	if !strings.HasPrefix(path+"/", d.root+"/") {
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	d.recordCuts()
	d.markSynced(path, tree)
	d.recordCuts()
}

func (d *Disk) recordCuts() {
	for _, img := range []image{d.capture(false), d.capture(true)} {
		if !slices.ContainsFunc(d.cuts, func(known image) bool { return maps.Equal(known, img) }) {
			d.cuts = append(d.cuts, img)
		}
	}
}

// lookUp returns the inode at path, or nil if another goroutine has just removed it.
func (d *Disk) lookUp(path string) *inode {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}

	var st syscall.Stat_t
	if err := syscall.Fstat(int(f.Fd()), &st); err != nil || d.inodes[st.Ino] != nil {
		_ = f.Close()
		return d.inodes[st.Ino]
	}

	d.t.Cleanup(func() { _ = f.Close() }) // while it is open, its number is not reused
	d.inodes[st.Ino] = &inode{isDir: st.Mode&syscall.S_IFMT == syscall.S_IFDIR}
	return d.inodes[st.Ino]
}

func (d *Disk) readEntries(dir string) map[string]*inode {
	list, _ := os.ReadDir(dir) // a directory that is gone has no entries
	entries := map[string]*inode{}
	for _, e := range list {
		if n := d.lookUp(filepath.Join(dir, e.Name())); n != nil {
			entries[e.Name()] = n
		}
	}

	return entries
}

func (d *Disk) markSynced(path string, tree bool) {
	switch n := d.lookUp(path); {
	case n == nil:
	case n.isDir:
		n.entries = d.readEntries(path)
		for name := range n.entries {
			if tree {
				d.markSynced(filepath.Join(path, name), true)
			}
		}
	default:
		data, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			d.t.Error(err)
		}

		n.content = content{string(bytes.TrimRight(data, "\x00")), int64(len(data))}
	}
}

// capture returns what a cut would leave now, with or without the changes to directories that were not synced.
func (d *Disk) capture(keepEntries bool) image {
	img := image{}
	var walk func(path string, n *inode)
	walk = func(path string, n *inode) {
		if !n.isDir {
			img[path] = n.content
			return
		}

		img[path+"/"] = content{}
		entries := n.entries
		if keepEntries {
			entries = d.readEntries(d.root + path)
		}

		for name, child := range entries {
			walk(path+"/"+name, child)
		}
	}

	walk("", d.lookUp(d.root))
	return img
}

func (d *Disk) writeImage(img image) string {
	dir := d.t.TempDir()
	for path, c := range img {
		err := os.MkdirAll(filepath.Dir(dir+path), 0o700)
		if err == nil && !strings.HasSuffix(path, "/") {
			err = errors.Join(os.WriteFile(dir+path, []byte(c.head), 0o600), os.Truncate(dir+path, c.size))
		}
		if err != nil {
			d.t.Fatal(err)
		}
	}

	return dir
}
