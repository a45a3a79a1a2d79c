package git

import (
	"bytes"
	"context"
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
	"shoal.dev/shoal/internal/cluster/shoalapi"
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
	// WithholdsSecret has submodules fetched without the remote's secret.
	WithholdsSecret bool

	client  *Client
	remote  shoalapi.GitRemote
	objects *memory.Storage
	id      plumbing.Hash
}

// repository is the followed one or a submodule, at one commit.
type repository struct {
	remote  shoalapi.GitRemote
	objects *memory.Storage
	commit  *object.Commit
	top     string // its folder in the checkout
}

// checkout counts what has been written.
type checkout struct {
	client          *Client
	withholdsSecret bool
	root            *os.Root

	files      int
	bytes      int64
	submodules int
	gaps       Gaps
}

// CheckOut writes the files of the commit and its submodules into an empty folder. It returns the commit also with an
// error.
func (s *Snapshot) CheckOut(ctx context.Context, dir string) (cluster.Commit, Gaps, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	out := cluster.Commit{ID: s.id.String()}
	commit, err := object.GetCommit(s.objects, s.id)
	if err != nil {
		return out, nil, fmt.Errorf("the ref names no commit: %w", err)
	}

	subject, _, _ := strings.Cut(commit.Message, "\n")
	out.Subject = cluster.AlertText(subject)

	root, err := os.OpenRoot(dir)
	if err != nil {
		return out, nil, err
	}
	defer root.Close()

	c := &checkout{
		client:          s.client,
		withholdsSecret: s.WithholdsSecret,
		root:            root,
		gaps:            Gaps{},
	}
	return out, c.gaps, c.writeTree(ctx, repository{s.remote, s.objects, commit, ""}, "", commit.TreeHash)
}

func (c *checkout) writeTree(ctx context.Context, r repository, dir string, id plumbing.Hash) error {
	tree, err := object.GetTree(r.objects, id)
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
		if err := c.writeEntry(ctx, r, name, entry); err != nil {
			return err
		}
	}
	return nil
}

func (c *checkout) writeEntry(ctx context.Context, r repository, name string, entry object.TreeEntry) error {
	if entry.Mode == filemode.Dir || entry.Mode == filemode.Submodule {
		if err := c.root.Mkdir(name, 0o755); err != nil {
			return err
		}
		if entry.Mode == filemode.Submodule {
			return c.writeSubmodule(ctx, r, name, entry.Hash)
		}
		return c.writeTree(ctx, r, name, entry.Hash)
	}

	data, err := c.readBlob(r.objects, entry.Hash)
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", name, err)
	case entry.Mode == filemode.Symlink:
		return c.root.Symlink(string(data), name)
	case len(data) <= maxLFSPointer && bytes.HasPrefix(data, []byte(lfsPointer)):
		c.gaps[name] = fmt.Errorf("%s is in Git LFS, which is not supported: "+
			"keep it out of the build with .dockerignore, commit the file itself, or deploy from CI", name)
	case entry.Mode == filemode.Executable:
		return c.writeFile(name, data, 0o755)
	}
	return c.writeFile(name, data, 0o644)
}

func (c *checkout) readBlob(objects *memory.Storage, id plumbing.Hash) ([]byte, error) {
	blob, err := objects.EncodedObject(plumbing.BlobObject, id)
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
