package shimdata

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/durable"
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

// compressFile replaces a log file with a gzip file whose header comment holds its identity. Each block is a gzip
// member, so a search can start at any of them. On failure the original stays.
func compressFile(path string) error {
	from, err := os.Open(path)
	if err != nil {
		return err
	}
	defer from.Close()

	id, err := IdentityOf(from)
	if err != nil {
		return err
	}

	err = durable.Write(path+CompressedSuffix, 0o640, func(to io.Writer) error {
		z := gzip.NewWriter(to)
		return ReadBlocks(from, make([]byte, BlockSize), func(block []byte) error {
			z.Reset(to)
			z.Comment = string(id)
			_, err := z.Write(block)
			return errors.Join(err, z.Close())
		})
	})
	if err != nil {
		return err
	}

	return os.Remove(path)
}

// BlockSize is the most text that one member of a compressed log holds.
const BlockSize = 256 << 10

// ReadBlocks reads r to its end through buf, and passes everything to each. A block ends as [EndOfLines] says, unless
// it is the last one or has no newline at all.
func ReadBlocks(r io.Reader, buf []byte, each func(block []byte) error) error {
	for filled := 0; ; {
		n, readErr := r.Read(buf[filled:])
		filled += n
		if readErr == nil && filled < len(buf) {
			continue
		}

		end := EndOfLines(buf[:filled])
		if end == 0 || readErr != nil {
			end = filled
		}

		if end > 0 {
			if err := each(buf[:end]); err != nil {
				return err
			}
		}

		if errors.Is(readErr, io.EOF) {
			return nil
		}
		if readErr != nil {
			return readErr
		}

		filled = copy(buf, buf[end:filled])
	}
}
