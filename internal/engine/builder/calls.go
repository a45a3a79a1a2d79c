package builder

import (
	"context"
	"encoding/gob"
	"fmt"
	"io"
	"net"
	"os"
	"runtime/debug"

	"shoal.dev/shoal/internal/engine/builder/wire"
)

// replySender sends the replies to one call.
type replySender struct {
	*gob.Encoder
	conn *wire.FileConn
}

// sendFile sends an empty reply together with an open file.
func (s replySender) sendFile(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()

	s.conn.ToSend = file
	return s.Encode(wire.Reply{})
}

// serveCall answers the call on conn, in the daemon.
func (b *Builder) serveCall(conn net.Conn) {
	defer conn.Close()
	defer func() {
		if r := recover(); r != nil {
			b.cfg.Log.Error("panic in a call from BuildKit", "panic", r, "stack", string(debug.Stack()))
		}
	}()

	var c wire.Call
	if gob.NewDecoder(conn).Decode(&c) != nil {
		return
	}

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, conn) // any end counts
		cancel()
	}()

	sender := &wire.FileConn{UnixConn: conn.(*net.UnixConn)}
	replies := replySender{gob.NewEncoder(sender), sender}
	last, err := b.answerCall(ctx, &c, replies)
	if err != nil {
		last = wire.Reply{Err: err.Error()}
	}
	_ = replies.Encode(last) // the caller may have left
}

// answerCall returns the last reply to a call, and sends those before it.
func (b *Builder) answerCall(ctx context.Context, c *wire.Call, replies replySender) (wire.Reply, error) {
	switch c.Kind {
	case wire.CallRegistries:
		return wire.Reply{Registries: b.cfg.Registries()}, nil
	case wire.CallName:
		return wire.Reply{}, b.cfg.Name(ctx, c.Name, c.Target)
	case wire.CallFence, wire.CallBase:
		return b.answerFenced(ctx, c)
	case wire.CallRetryBase:
		return b.retryBase(ctx, c)
	case wire.CallFoundBase:
		if run := b.findUnfencedRun(c); run != nil {
			run.rememberBase(ctx, &b.cfg, c, c.Target.Digest)
		}
		return wire.Reply{}, nil
	case wire.CallSandbox:
		return wire.Reply{}, b.lendSandbox(ctx, c.Name, replies)
	case wire.CallContext:
		return wire.Reply{}, b.contexts.send(ctx, c.Name, replies.Encoder)
	}
	return wire.Reply{}, fmt.Errorf("unknown call %d", c.Kind)
}

// lendSandbox sends the namespace of a sandbox, and takes it back when ctx ends. It goes as an open file, since
// BuildKit does not see the host's mounts.
func (b *Builder) lendSandbox(ctx context.Context, hostname string, replies replySender) error {
	return b.sandboxes.lend(ctx, b.egressOfStep(hostname), func(netNS string) error {
		if err := replies.sendFile(netNS); err != nil {
			return err
		}

		<-ctx.Done()
		return nil
	})
}
