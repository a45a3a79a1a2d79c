package shimdata

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// CompressedSuffix is the file name suffix of a compressed log.
const CompressedSuffix = ".gz"

// Identity identifies a log file across renames and compression.
type Identity string

// IdentityOf returns the identity of an uncompressed file: its device, its inode and, because inodes are reused, its
// birth time.
func IdentityOf(f *os.File) (Identity, error) {
	var st unix.Statx_t
	if err := unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_INO|unix.STATX_BTIME, &st); err != nil {
		return "", &os.PathError{Op: "statx", Path: f.Name(), Err: err}
	}
	return Identity(fmt.Sprintf("%d:%d:%d:%d.%d", st.Dev_major, st.Dev_minor, st.Ino, st.Btime.Sec, st.Btime.Nsec)), nil
}

// compressFile replaces a log file with a gzip file whose header comment holds its identity. On failure the original
// stays.
func compressFile(path string) (err error) {
	from, err := os.Open(path)
	if err != nil {
		return err
	}
	defer from.Close()

	id, err := IdentityOf(from)
	if err != nil {
		return err
	}

	tmp := path + CompressedSuffix + ".tmp"
	to, err := os.OpenFile(tmp, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}

	z := gzip.NewWriter(to)
	z.Comment = string(id)
	_, err = io.Copy(z, from)
	err = errors.Join(err, z.Close(), to.Close())
	if err == nil {
		err = os.Rename(tmp, path+CompressedSuffix)
	}
	if err != nil {
		return errors.Join(err, os.Remove(tmp))
	}

	return os.Remove(path)
}
