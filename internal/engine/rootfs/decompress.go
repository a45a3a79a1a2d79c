package rootfs

import (
	"bufio"
	"errors"
	"io"

	"github.com/klauspost/compress/zstd"
	"github.com/moby/go-archive/compression"
)

// maxZstdWindow limits the memory for decoding a zstd stream. It matches the zstd program's limit.
const maxZstdWindow = 128 << 20

// decompress decodes gzip, bzip2, xz and zstd, and passes other data through. Any helper programs it runs (xz,
// unpigz) are the host's.
func decompress(r io.Reader) (_ io.Reader, done func(), err error) {
	const magicLen = 10 // enough to detect the format
	b := bufio.NewReader(r)
	head, err := b.Peek(magicLen)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, nil, err
	}

	if compression.Detect(head) == compression.Zstd {
		z, err := zstd.NewReader(b, zstd.WithDecoderMaxWindow(maxZstdWindow), zstd.WithDecoderConcurrency(1))
		if err != nil {
			return nil, nil, err
		}

		return z, z.Close, nil
	}

	d, err := compression.DecompressStream(b)
	if err != nil {
		return nil, nil, err
	}

	return d, func() { _ = d.Close() }, nil
}
