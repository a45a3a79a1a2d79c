package git

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/filemode"
	"github.com/go-git/go-git/v5/plumbing/object"
	"github.com/go-git/go-git/v5/storage/memory"

	"shoal.dev/shoal/internal/cluster"
)

// A small pack can name one file or folder any number of times, so a checkout has bounds of its own.
const (
	maxFiles     = 200_000
	maxBytes     = 1 << 30
	maxPathBytes = 4096
)

// lfsPointer begins the files that stand in for those on a server of Git LFS, which have at most maxLFSPointer bytes.
const (
	lfsPointer    = "version https://git-lfs.github.com/spec/"
	maxLFSPointer = 1024
)

// Snapshot is a fetched commit.
type Snapshot struct {
	objects *memory.Storage
	id      plumbing.Hash
}

// checkout counts what has been written.
type checkout struct {
	objects *memory.Storage
	root    *os.Root
	files   int
	bytes   int64
}

// CheckOut writes the commit's files into an empty folder. It returns the commit also with an error.
func (s *Snapshot) CheckOut(dir string) (cluster.Commit, error) {
	out := cluster.Commit{ID: s.id.String()}
	commit, err := object.GetCommit(s.objects, s.id)
	if err != nil {
		return out, fmt.Errorf("the ref names no commit: %w", err)
	}

	subject, _, _ := strings.Cut(commit.Message, "\n")
	out.Subject = cluster.AlertText(subject)

	root, err := os.OpenRoot(dir)
	if err != nil {
		return out, err
	}
	defer root.Close()

	c := &checkout{objects: s.objects, root: root}
	return out, c.writeTree("", commit.TreeHash)
}

func (c *checkout) writeTree(dir string, id plumbing.Hash) error {
	tree, err := object.GetTree(c.objects, id)
	if err != nil {
		return fmt.Errorf("reading the folder %q: %w", dir, err)
	}

	for _, entry := range tree.Entries {
		name := path.Join(dir, entry.Name)
		isPlain := fs.ValidPath(entry.Name) && entry.Name != "." && !strings.Contains(entry.Name, "/")
		if !isPlain || entry.Name == ".git" || len(name) > maxPathBytes {
			return fmt.Errorf("the commit has a file with the invalid name %.100q", entry.Name)
		}

		c.files++
		if c.files > maxFiles {
			return fmt.Errorf("the commit has more than %d files: follow a smaller repository", maxFiles)
		}
		if err := c.writeEntry(name, entry); err != nil {
			return err
		}
	}
	return nil
}

func (c *checkout) writeEntry(name string, entry object.TreeEntry) error {
	switch entry.Mode {
	case filemode.Submodule:
		return fmt.Errorf("%s is a submodule, and those are not supported: commit its files, or deploy from CI", name)
	case filemode.Dir:
		if err := c.root.Mkdir(name, 0o755); err != nil {
			return err
		}
		return c.writeTree(name, entry.Hash)
	}

	data, err := c.readBlob(entry.Hash)
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", name, err)
	case entry.Mode == filemode.Symlink:
		return c.root.Symlink(string(data), name)
	case len(data) <= maxLFSPointer && bytes.HasPrefix(data, []byte(lfsPointer)):
		return fmt.Errorf("%s is in Git LFS, which is not supported: commit the file itself, or deploy from CI", name)
	case entry.Mode == filemode.Executable:
		return c.writeFile(name, data, 0o755)
	}
	return c.writeFile(name, data, 0o644)
}

func (c *checkout) readBlob(id plumbing.Hash) ([]byte, error) {
	blob, err := c.objects.EncodedObject(plumbing.BlobObject, id)
	if err != nil {
		return nil, err
	}

	c.bytes += blob.Size()
	if c.bytes > maxBytes {
		return nil, fmt.Errorf("the commit's files exceed %d MiB: follow a smaller repository", maxBytes>>20)
	}

	content, err := blob.Reader()
	if err != nil {
		return nil, err
	}
	defer content.Close()

	data := make([]byte, blob.Size())
	_, err = io.ReadFull(content, data)
	return data, err
}

// writeFile writes through no link, which a tree that has a name twice could have made.
func (c *checkout) writeFile(name string, data []byte, mode fs.FileMode) error {
	f, err := c.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}

	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}
