package restic

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// hashStepBytes is how much of a file is read between two looks at the context.
const hashStepBytes = 64 << 20

// Manifest stands in for a tree in the comparison with its restored backup, so that the disk need not hold both.
// It has one hash of each file's path, type, mode, owner and content.
type Manifest struct {
	seed   maphash.Seed
	hashes []uint64 // sorted
}

// NewManifest reads a tree, which must not change meanwhile.
func NewManifest(ctx context.Context, dir string) (*Manifest, error) {
	m := &Manifest{seed: maphash.MakeSeed()}
	err := m.walk(ctx, dir, func(_ string, hash uint64) error {
		m.hashes = append(m.hashes, hash)
		return nil
	})

	slices.Sort(m.hashes)
	return m, err
}

// Compare returns an error if the tree in dir differs from the manifest's.
func (m *Manifest) Compare(ctx context.Context, dir string) error {
	missing := len(m.hashes)
	err := m.walk(ctx, dir, func(name string, hash uint64) error {
		if _, found := slices.BinarySearch(m.hashes, hash); !found {
			return fmt.Errorf("the restored %q differs from the original", name)
		}

		missing--
		return nil
	})
	if err == nil && missing > 0 {
		return fmt.Errorf("%d of %d files were not restored", missing, len(m.hashes))
	}

	return err
}

// walk visits everything but sockets, which restic leaves out.
func (m *Manifest) walk(ctx context.Context, dir string, visit func(name string, hash uint64) error) error {
	var h maphash.Hash
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Type() == fs.ModeSocket {
			return err
		}

		info, err := entry.Info()
		if err != nil {
			return err
		}

		name, stat := "."+strings.TrimPrefix(path, dir), info.Sys().(*syscall.Stat_t)
		h.SetSeed(m.seed)
		fmt.Fprintf(&h, "%q %d %d %d %d\n", name, stat.Mode, stat.Uid, stat.Gid, stat.Rdev)
		if err := hashContent(ctx, &h, path, entry.Type()); err != nil {
			return err
		}

		return visit(name, h.Sum64())
	})
}

func hashContent(ctx context.Context, h *maphash.Hash, path string, kind fs.FileMode) error {
	if kind == fs.ModeSymlink {
		target, err := os.Readlink(path)
		h.WriteString(target)
		return err
	}
	if !kind.IsRegular() {
		return ctx.Err()
	}

	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	for err == nil && ctx.Err() == nil {
		_, err = io.CopyN(h, f, hashStepBytes)
	}

	if err == nil || errors.Is(err, io.EOF) {
		return ctx.Err()
	}
	return err
}
