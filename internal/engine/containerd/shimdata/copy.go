package shimdata

import (
	"io"
	"sync"
)

const copyBufferBytes = 32 << 10

var copyBuffers = sync.Pool{New: func() any { return new([copyBufferBytes]byte) }}

// Copy is [io.Copy] with a buffer that is used again. Fresh ones would be most of a health probe's garbage.
func Copy(w io.Writer, r io.Reader) error {
	buf := copyBuffers.Get().(*[copyBufferBytes]byte)
	defer copyBuffers.Put(buf)

	// The wrappers hide the methods by which files would copy, with buffers of their own.
	_, err := io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{r}, buf[:])
	return err
}
