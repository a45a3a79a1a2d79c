package changedfiles

import (
	"cmp"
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

	"golang.org/x/sys/unix"
)

// These bound the memory of a [Listing], and the time that it takes.
const (
	maxListedFiles = 50_000
	maxOpenedFiles = 500
	maxHashedBytes = 128 << 20
)

var (
	errTooManyFiles = fmt.Errorf("there are more than %d files", maxListedFiles)
	errNotText      = errors.New("it is not text")
)

// Listing is a folder's state at a [Mark], as far as it takes to prove later that text was only appended. It has all
// names, and the hashes of the text files that are likeliest to grow.
type Listing struct {
	mark  *Mark
	seed  maphash.Seed
	files map[string]listedFile // by path, relative to the folder
}

type listedFile struct {
	inode          uint64
	mode, uid, gid uint32
	size, modified int64
	// hash is that of the first size bytes. It is zero unless they are text, and there was time to read them.
	hash uint64
}

func newListedFile(stat *unix.Stat_t) listedFile {
	return listedFile{
		inode:    stat.Ino,
		mode:     stat.Mode,
		uid:      stat.Uid,
		gid:      stat.Gid,
		size:     stat.Size,
		modified: stat.Mtim.Nano(),
	}
}

func (f listedFile) isKind(kind uint32) bool { return f.mode&unix.S_IFMT == kind }

// List returns the listing of the marked folder. If ctx ends after all names are listed, some files have no hash.
func (m *Mark) List(ctx context.Context) (*Listing, error) {
	l := &Listing{mark: m, seed: maphash.MakeSeed(), files: map[string]listedFile{}}
	var regular []string
	err := m.walk(ctx, func(name string, stat *unix.Stat_t) error {
		if len(l.files) == maxListedFiles {
			return errTooManyFiles
		}

		l.files[name] = newListedFile(stat)
		if l.files[name].isKind(unix.S_IFREG) && stat.Size > 0 {
			regular = append(regular, name)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	l.hashLikelyLogs(ctx, regular)
	return l, nil
}

// hashLikelyLogs hashes as many of the named files as the limits allow. The order decides only what can be proved later.
func (l *Listing) hashLikelyLogs(ctx context.Context, names []string) {
	rank := func(name string) int { return min(strings.Count(name, "log"), 1) }
	slices.SortFunc(names, func(a, b string) int {
		return cmp.Or(cmp.Compare(rank(b), rank(a)), cmp.Compare(l.files[b].modified, l.files[a].modified))
	})

	room := int64(maxHashedBytes)
	for _, name := range names[:min(len(names), maxOpenedFiles)] {
		f := l.files[name]
		if f.size > room || ctx.Err() != nil {
			continue
		}

		if hash, err := l.hashText(ctx, name, f.size, f.size); err == nil {
			f.hash, room = hash, room-f.size
			l.files[name] = f
		}
	}
}

// CheckOnlyAppended returns nil if no name is gone since the listing, no old byte has changed, and all new bytes are
// text. Otherwise the error names the first file for which that cannot be proved.
func (l *Listing) CheckOnlyAppended(ctx context.Context) error {
	if err := l.mark.checkClock(); err != nil {
		return err
	}

	remaining := len(l.files)
	err := l.mark.walk(ctx, func(name string, stat *unix.Stat_t) error {
		if _, isListed := l.files[name]; isListed {
			remaining--
		}
		if err := l.checkFile(ctx, name, stat); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		return nil
	})

	if err == nil && remaining > 0 {
		return errors.New("a file is gone")
	}
	return err
}

func (l *Listing) checkFile(ctx context.Context, name string, stat *unix.Stat_t) error {
	now := newListedFile(stat)
	old, isListed := l.files[name]

	// The inode counts too, because the files in a renamed folder keep their ctimes.
	isUntouched := isListed && old.inode == now.inode && stat.Ctim.Nano() < l.mark.fileTime
	hasNoContent := now.isKind(unix.S_IFDIR) || now.isKind(unix.S_IFSOCK) || now.isKind(unix.S_IFIFO)
	switch {
	case isUntouched:
		return nil
	case isListed && (old.mode != now.mode || old.uid != now.uid || old.gid != now.gid):
		return errors.New("it has another type, mode or owner")
	case hasNoContent:
		return nil
	case !now.isKind(unix.S_IFREG):
		return errNotText
	case old.size > 0 && old.hash == 0:
		return errors.New("its earlier content is unknown")
	}

	hash, err := l.hashText(ctx, name, old.size, max(old.size, now.size))
	if err == nil && old.size > 0 && hash != old.hash {
		return errors.New("its earlier content has changed")
	}
	return err
}

// hashText returns the hash of a file's first hashed bytes, or an error unless it begins with length bytes of text.
func (l *Listing) hashText(ctx context.Context, name string, hashed, length int64) (uint64, error) {
	file, err := openRegularFile(filepath.Join(l.mark.dir, name))
	if err != nil {
		return 0, err
	}
	defer file.Close()

	var hash maphash.Hash
	hash.SetSeed(l.seed)

	// The first read is short, because it is enough to rule most binary files out.
	buffer := make([]byte, min(length, 256<<10))
	for offset, size := int64(0), int64(4<<10); offset < length; size = int64(len(buffer)) {
		block := buffer[:min(size, length-offset)]
		if _, err := io.ReadFull(file, block); err != nil {
			return 0, err
		}
		if !isText(block) {
			return 0, errNotText
		}
		if err := ctx.Err(); err != nil {
			return 0, err
		}

		_, _ = hash.Write(block[:max(0, min(int64(len(block)), hashed-offset))]) // it never fails
		offset += int64(len(block))
	}
	return hash.Sum64(), nil
}

// isText reports whether the bytes have no control character that is unusual in a log. Any encoding of one byte or
// UTF-8 passes, and so do colors.
func isText(block []byte) bool {
	const usual = 1<<'\a' | 1<<'\b' | 1<<'\t' | 1<<'\n' | 1<<'\v' | 1<<'\f' | 1<<'\r' | 1<<'\x1b'
	for _, b := range block {
		if b < ' ' && uint32(usual)&(1<<b) == 0 {
			return false
		}
	}
	return true
}

// openRegularFile opens a file for reading. A container may swap the file for a device, which must not be opened on the
// host, so its type is checked through a descriptor that opens nothing.
func openRegularFile(path string) (*os.File, error) {
	fd, err := unix.Open(path, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)

	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil {
		return nil, err
	}
	if !newListedFile(&stat).isKind(unix.S_IFREG) {
		return nil, fs.ErrInvalid
	}
	return os.Open(fmt.Sprint("/proc/self/fd/", fd))
}
