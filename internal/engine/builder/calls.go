package builder

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime/debug"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/moby/buildkit/executor/resources/types"
	"github.com/moby/buildkit/util/network"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/containerd/images"
)

// callTimeout limits the calls for which BuildKit has no context.
const callTimeout = time.Minute

// callKind is something that BuildKit's process needs of the daemon.
type callKind int

const (
	callRegistries callKind = iota // the settings for registries, which a reload changes
	callName                       // give Target the Name
	callFence                      // the host name for the fenced build of Sessions
	callBase                       // fetch the image Name for Platform, as a base of that build
	callRetryBase                  // the same for a capped build without a fence; no Manifest if that does not help
	callFoundBase                  // BuildKit itself has resolved such a base to Target
	callSandbox                    // lend a network namespace to a step with the host name Name, until the call ends
	callContext                    // send the uploaded context Name, in replies of which the last has no Data
)

// call is a request to the daemon, which is canceled by the end of its connection. Both sides are one binary.
type call struct {
	Kind     callKind
	Name     string
	Sessions []string
	Platform ocispec.Platform
	Target   ocispec.Descriptor
}

// reply answers a [call].
type reply struct {
	Err        string
	Registries images.RegistryConfig
	Hostname   string
	Manifest   digest.Digest
	Data       []byte // a base's config, or a part of a context
}

func (r *reply) asError() error {
	if r.Err == "" {
		return nil
	}
	return errors.New(r.Err)
}

// replySender sends the replies to one call.
type replySender struct {
	*gob.Encoder
	conn *fileConn
}

// sendFile sends an empty reply together with an open file, or without one if path is "".
func (s replySender) sendFile(path string) error {
	if path != "" {
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		defer file.Close()

		s.conn.toSend = file
	}

	return s.Encode(reply{})
}

// serveCall answers the call on conn, in the daemon.
func (b *Builder) serveCall(conn net.Conn) {
	defer conn.Close()
	defer func() {
		if r := recover(); r != nil {
			b.cfg.Log.Error("panic in a call from BuildKit", "panic", r, "stack", string(debug.Stack()))
		}
	}()

	var c call
	if gob.NewDecoder(conn).Decode(&c) != nil {
		return
	}

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		_, _ = io.Copy(io.Discard, conn) // any end counts
		cancel()
	}()

	sender := &fileConn{UnixConn: conn.(*net.UnixConn)}
	replies := replySender{gob.NewEncoder(sender), sender}
	last, err := b.answerCall(ctx, &c, replies)
	if err != nil {
		last = reply{Err: err.Error()}
	}
	_ = replies.Encode(last) // the caller may have left
}

// answerCall returns the last reply to a call, and sends those before it.
func (b *Builder) answerCall(ctx context.Context, c *call, replies replySender) (reply, error) {
	switch c.Kind {
	case callRegistries:
		return reply{Registries: b.cfg.Registries()}, nil
	case callName:
		return reply{}, b.cfg.Name(ctx, c.Name, c.Target)
	case callFence, callBase:
		return b.answerFenced(ctx, c)
	case callRetryBase:
		return b.retryBase(ctx, c)
	case callFoundBase:
		if run := b.findUnfencedRun(c); run != nil {
			run.rememberBase(ctx, &b.cfg, c, c.Target.Digest)
		}
		return reply{}, nil
	case callSandbox:
		return reply{}, b.lendSandbox(ctx, c.Name, replies)
	case callContext:
		return reply{}, b.contexts.send(ctx, c.Name, replies.Encoder)
	}
	return reply{}, fmt.Errorf("unknown call %d", c.Kind)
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

// daemonClient makes calls, in BuildKit's process.
type daemonClient struct{ sockets socketDir }

// openCall is a call that may have further replies.
type openCall struct {
	conn    *fileConn
	replies *gob.Decoder
}

// open makes a call and returns its first reply. Unless it fails, the caller must close the connection.
func (d daemonClient) open(ctx context.Context, c call) (*openCall, reply, error) {
	conn, err := d.sockets.dial(ctx, socketCalls)
	if err != nil {
		return nil, reply{}, err
	}

	var first reply
	receiver := &fileConn{UnixConn: conn.(*net.UnixConn)}
	open := &openCall{receiver, gob.NewDecoder(receiver)}
	err = gob.NewEncoder(conn).Encode(c)
	if err == nil {
		first, err = open.receive(ctx)
	}
	if err != nil {
		_ = receiver.Close() // the call's error counts
		return nil, reply{}, err
	}

	return open, first, nil
}

// receive waits for the next reply.
func (c *openCall) receive(ctx context.Context) (r reply, err error) {
	defer context.AfterFunc(ctx, func() { _ = c.conn.SetReadDeadline(time.Now()) })()

	err = c.replies.Decode(&r)
	switch {
	case ctx.Err() != nil:
		return r, context.Cause(ctx)
	case err != nil:
		return r, fmt.Errorf("the daemon did not answer BuildKit (see its log): %v", err) // must not pass for io.EOF
	}
	return r, r.asError()
}

// ask makes a call that has one reply.
func (d daemonClient) ask(ctx context.Context, c call) (reply, error) {
	open, r, err := d.open(ctx, c)
	if err != nil {
		return r, err
	}
	return r, open.conn.Close()
}

// findRegistry implements [docker.RegistryHosts].
func (d daemonClient) findRegistry(host string) ([]docker.RegistryHost, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()

	r, err := d.ask(ctx, call{Kind: callRegistries})
	if err != nil {
		return nil, err
	}
	return r.Registries.Hosts(host)
}

// nameImage calls [Config.Name].
func (d daemonClient) nameImage(ctx context.Context, name string, target ocispec.Descriptor) error {
	_, err := d.ask(ctx, call{Kind: callName, Name: name, Target: target})
	return err
}

// sandboxBorrower gets steps their sandboxes from the daemon's [sandboxPool].
type sandboxBorrower struct{ daemon daemonClient }

// New implements network.Provider.
func (s sandboxBorrower) New(ctx context.Context, host string, _ network.NamespaceOptions) (network.Namespace, error) {
	open, _, err := s.daemon.open(ctx, call{Kind: callSandbox, Name: host})
	if err != nil {
		return nil, err
	}

	sandbox := &borrowedSandbox{call: open}
	if file := open.conn.received; file != nil {
		sandbox.netNS = fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), file.Fd())
	}
	return sandbox, nil
}

// Close implements network.Provider.
func (sandboxBorrower) Close() error { return nil }

// borrowedSandbox is a step's for as long as its call is open.
type borrowedSandbox struct {
	call  *openCall
	netNS string // "" for a new, empty one
}

// Set implements network.Namespace.
func (sb *borrowedSandbox) Set(s *specs.Spec) error {
	join := oci.WithLinuxNamespace(specs.LinuxNamespace{Type: specs.NetworkNamespace, Path: sb.netNS})
	return join(context.Background(), nil, nil, s)
}

// Sample implements network.Namespace. It collects no statistics.
func (*borrowedSandbox) Sample() (*types.NetworkSample, error) { return nil, nil }

// Close implements network.Namespace. It waits until the daemon has removed the sandbox.
func (sb *borrowedSandbox) Close() error {
	defer sb.call.conn.Close()
	if sb.call.conn.CloseWrite() != nil {
		return nil // closed before
	}

	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()

	_, err := sb.call.receive(ctx)
	return err
}
