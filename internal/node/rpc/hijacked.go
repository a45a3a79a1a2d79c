package rpc

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net/http"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types"
)

// A frame of a multiplexed stream has a header: its type, three zeros and the size of its payload.
const (
	frameHeaderSize = 8
	maxPayloadSize  = 32 << 10 // larger frames are passed on in parts
)

// ExplainBrokenStream makes a hijacked stream end with an error if the link to the node breaks. Such a stream has no
// status, so the client would otherwise take a part of the output for all, and exit with the command's code. A
// terminal's stream can only show a message.
func ExplainBrokenStream(resp *http.Response) error {
	rwc, ok := resp.Body.(io.ReadWriteCloser)
	if resp.StatusCode == http.StatusSwitchingProtocols && ok {
		resp.Body = &hijackedStream{
			ReadWriteCloser: rwc,
			muxed:           resp.Header.Get("Content-Type") == types.MediaTypeMultiplexedStream,
		}
	}

	return nil
}

// hijackedStream is an attach or exec stream from a node. Read is not safe for concurrent use.
type hijackedStream struct {
	io.ReadWriteCloser
	muxed bool // stdout and stderr are multiplexed

	frameType stdcopy.StdType
	frameLeft uint32       // bytes of the node's current frame that are still to come
	pending   bytes.Buffer // for the client
	err       error        // follows pending
}

// Read reads from the node. After a failure it yields the error message, then the error.
func (s *hijackedStream) Read(p []byte) (int, error) {
	if s.pending.Len() == 0 && s.err == nil {
		s.err = s.fill(p)
		if s.err != nil && s.err != io.EOF && !errors.Is(s.err, context.Canceled) {
			s.explain("the stream broke off: " + s.err.Error())
		}
	}
	if s.pending.Len() == 0 {
		return 0, s.err
	}

	return s.pending.Read(p)
}

// fill reads what the node sends next, through scratch. It passes on only whole frames, so that an error's frame can
// follow at any time.
func (s *hijackedStream) fill(scratch []byte) error {
	if !s.muxed {
		n, err := s.ReadWriteCloser.Read(scratch)
		s.pending.Write(scratch[:n])
		return err
	}

	if s.frameLeft == 0 {
		var head [frameHeaderSize]byte
		if _, err := io.ReadFull(s.ReadWriteCloser, head[:]); err != nil {
			return err
		}

		s.frameType, s.frameLeft = stdcopy.StdType(head[0]), binary.BigEndian.Uint32(head[4:])
	}

	size := min(s.frameLeft, maxPayloadSize)
	s.frameLeft -= size
	s.beginFrame(s.frameType, size)
	_, err := io.CopyN(&s.pending, s.ReadWriteCloser, int64(size))
	if err != nil {
		s.pending.Reset()
	}
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}

	return err
}

func (s *hijackedStream) beginFrame(t stdcopy.StdType, size uint32) {
	s.pending.Write(binary.BigEndian.AppendUint32([]byte{byte(t), 0, 0, 0}, size))
}

func (s *hijackedStream) explain(message string) {
	if !s.muxed {
		s.pending.WriteString("\r\nshoal: " + message + "\r\n")
		return
	}

	s.beginFrame(stdcopy.Systemerr, uint32(len(message)))
	s.pending.WriteString(message)
}

// CloseWrite half-closes the stream to the node.
func (s *hijackedStream) CloseWrite() error {
	if c, ok := s.ReadWriteCloser.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}

	return nil
}
