package child

import (
	"context"
	"encoding/gob"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/moby/buildkit/executor/resources/types"
	"github.com/moby/buildkit/util/network"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/builder/wire"
)

// callTimeout limits the calls for which BuildKit has no context.
const callTimeout = time.Minute

// daemonClient makes calls, in BuildKit's process.
type daemonClient struct{ sockets wire.SocketDir }

// openCall is a call that may have further replies.
type openCall struct {
	conn    *wire.FileConn
	replies *gob.Decoder
}

// open makes a call and returns its first reply. Unless it fails, the caller must close the connection.
func (d daemonClient) open(ctx context.Context, c wire.Call) (*openCall, wire.Reply, error) {
	conn, err := d.sockets.Dial(ctx, wire.SocketCalls)
	if err != nil {
		return nil, wire.Reply{}, err
	}

	var first wire.Reply
	receiver := &wire.FileConn{UnixConn: conn.(*net.UnixConn)}
	open := &openCall{receiver, gob.NewDecoder(receiver)}
	err = gob.NewEncoder(conn).Encode(c)
	if err == nil {
		first, err = open.receive(ctx)
	}
	if err != nil {
		_ = receiver.Close() // the call's error counts
		return nil, wire.Reply{}, err
	}

	return open, first, nil
}

// receive waits for the next reply.
func (c *openCall) receive(ctx context.Context) (r wire.Reply, err error) {
	defer context.AfterFunc(ctx, func() { _ = c.conn.SetReadDeadline(time.Now()) })()

	err = c.replies.Decode(&r)
	switch {
	case ctx.Err() != nil:
		return r, context.Cause(ctx)
	case err != nil:
		return r, fmt.Errorf("the daemon did not answer BuildKit (see its log): %v", err) // must not pass for io.EOF
	}
	return r, r.AsError()
}

// ask makes a call that has one reply.
func (d daemonClient) ask(ctx context.Context, c wire.Call) (wire.Reply, error) {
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

	r, err := d.ask(ctx, wire.Call{Kind: wire.CallRegistries})
	if err != nil {
		return nil, err
	}
	return r.Registries.Hosts(host)
}

// nameImage has the engine tag a built image.
func (d daemonClient) nameImage(ctx context.Context, name string, target ocispec.Descriptor) error {
	_, err := d.ask(ctx, wire.Call{Kind: wire.CallName, Name: name, Target: target})
	return err
}

// sandboxBorrower gets steps their sandboxes from the daemon's pool.
type sandboxBorrower struct{ daemon daemonClient }

// New implements network.Provider.
func (s sandboxBorrower) New(ctx context.Context, host string, _ network.NamespaceOptions) (network.Namespace, error) {
	open, _, err := s.daemon.open(ctx, wire.Call{Kind: wire.CallSandbox, Name: host})
	if err != nil {
		return nil, err
	}

	sandbox := &borrowedSandbox{call: open}
	if file := open.conn.Received; file != nil {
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
