package protocol

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"net/http"

	"shoal.dev/shoal/internal/cluster/store"
)

// HeartbeatStream is the protocol to which a heartbeat asks to upgrade. From level 5 a manager agrees: its response
// and all further heartbeats are then messages of [WriteBeat], which cost it far less than requests. It ends the
// stream at a heartbeat that it rejects.
const HeartbeatStream = "shoal-heartbeats"

// maxBeatBytes fits the IDs of [MaxMeasured] services with room to spare.
const maxBeatBytes = math.MaxUint16

// HeartbeatSender sends the heartbeats of one session, one at a time. The caller must close it.
type HeartbeatSender struct {
	Manager http.RoundTripper

	stream io.ReadWriteCloser // nil without an upgrade
}

// Send sends a heartbeat and waits for the response.
func (s *HeartbeatSender) Send(ctx context.Context, req HeartbeatRequest) (HeartbeatResponse, error) {
	if s.stream != nil {
		if resp, err := s.exchange(ctx, &req); err == nil || ctx.Err() != nil {
			return resp, err
		}
	}

	return s.post(ctx, req) // opens another stream, or learns why the last has ended
}

// Close ends the stream, if there is one.
func (s *HeartbeatSender) Close() {
	if s.stream != nil {
		_ = s.stream.Close() // it may be broken already
		s.stream = nil
	}
}

func (s *HeartbeatSender) post(ctx context.Context, req HeartbeatRequest) (out HeartbeatResponse, err error) {
	resp, err := send(ctx, s.Manager, PathHeartbeat, HeartbeatStream, req)
	if err != nil {
		return out, err
	}

	if stream, ok := resp.Body.(io.ReadWriteCloser); ok && resp.StatusCode == http.StatusSwitchingProtocols {
		s.stream = stream
		return s.exchange(ctx, nil)
	}
	defer resp.Body.Close()

	if resp.StatusCode/100 != 2 {
		return out, readStatusError(resp)
	}

	b, err := io.ReadAll(io.LimitReader(resp.Body, maxBeatBytes))
	if err != nil || len(b) == 0 { // an empty response is valid
		return out, err
	}

	err = store.Unmarshal(b, &out)
	return out, err
}

// exchange writes req to the stream, unless it is nil, and reads a response. A failure closes the stream.
func (s *HeartbeatSender) exchange(ctx context.Context, req *HeartbeatRequest) (out HeartbeatResponse, err error) {
	stream := s.stream
	stop := context.AfterFunc(ctx, func() { _ = stream.Close() })
	defer stop()

	if req != nil {
		err = WriteBeat(stream, req)
	}
	if err == nil {
		err = ReadBeat(stream, &out)
	}
	if err != nil {
		s.Close()
		return HeartbeatResponse{}, cmp.Or(ctx.Err(), err)
	}

	return out, nil
}

// WriteBeat writes a heartbeat or its response, prefixed with its length as two big-endian bytes.
func WriteBeat(w io.Writer, msg any) error {
	b, err := store.Marshal(msg)
	if err != nil {
		return fmt.Errorf("encoding a heartbeat: %w", err)
	}
	if len(b) > maxBeatBytes {
		return fmt.Errorf("a heartbeat of %d bytes is too large, at most %d", len(b), maxBeatBytes)
	}

	_, err = w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(b))), b...))
	return err
}

// ReadBeat reads what one call of [WriteBeat] has written.
func ReadBeat(r io.Reader, msg any) error {
	var head [2]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}

	b := make([]byte, binary.BigEndian.Uint16(head[:]))
	if _, err := io.ReadFull(r, b); err != nil {
		return err
	}

	return store.Unmarshal(b, msg)
}
