package shimdata

import (
	"encoding/binary"
	"fmt"
	"io"
	"time"
)

// Kinds of frames that the shim and the daemon exchange over the attach socket. A frame is the kind byte, three zero
// bytes, a big-endian uint32 length and the data, as in Docker's multiplexed streams
// (github.com/moby/moby/api/pkg/stdcopy).
const (
	FrameStdin  = 0 // to the shim: input for the container
	FrameStdout = 1 // to the daemon: output of the container
	FrameStderr = 2
	FrameEnd    = 4 // to the shim: end of input; to the daemon: end of output
	FrameHello  = 5 // first frame to the daemon: the time from which output is sent
)

const frameHeaderSize = 8

// MaxFrameSize is the maximum size of a frame's data, in bytes.
const MaxFrameSize = 64 << 10

// AppendFrame appends a frame. data must not exceed [MaxFrameSize] bytes.
func AppendFrame(to []byte, kind byte, data []byte) []byte {
	to = append(to, kind, 0, 0, 0)
	to = binary.BigEndian.AppendUint32(to, uint32(len(data)))
	return append(to, data...)
}

// ReadFrame reads one frame into buf, which must hold [MaxFrameSize] bytes. It returns io.EOF at the end of the stream.
func ReadFrame(r io.Reader, buf []byte) (kind byte, data []byte, err error) {
	var head [frameHeaderSize]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, nil, err
	}

	n := binary.BigEndian.Uint32(head[4:])
	if n > MaxFrameSize || head[1]|head[2]|head[3] != 0 {
		return 0, nil, fmt.Errorf("not a frame: % x", head)
	}
	if _, err := io.ReadFull(r, buf[:n]); err != nil {
		return 0, nil, fmt.Errorf("truncated frame: %w", io.ErrUnexpectedEOF)
	}

	return head[0], buf[:n], nil
}

// EncodeHello encodes t as the data of a [FrameHello].
func EncodeHello(t time.Time) []byte { return binary.BigEndian.AppendUint64(nil, uint64(t.UnixNano())) }

// DecodeHello decodes the data of a [FrameHello].
func DecodeHello(b []byte) (time.Time, error) {
	if len(b) != 8 {
		return time.Time{}, fmt.Errorf("invalid hello frame of %d bytes", len(b))
	}
	return time.Unix(0, int64(binary.BigEndian.Uint64(b))), nil
}
