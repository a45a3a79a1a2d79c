package builder

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"sync"

	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/moby/buildkit/executor/resources/types"
	"github.com/moby/buildkit/util/network"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine"
)

// maxSteps limits the number of concurrent steps across all builds.
const maxSteps = 8

// sandboxPool lends build steps a sandbox on the default bridge network. The sandbox IDs are fixed, so that leftovers
// of a crashed daemon can be found.
type sandboxPool struct {
	sandboxes engine.Sandboxes
	free      chan string
}

func newSandboxPool(s engine.Sandboxes) *sandboxPool {
	pool := &sandboxPool{sandboxes: s, free: make(chan string, maxSteps)}
	for i := range maxSteps {
		id := sha256.Sum256(fmt.Appendf(nil, "build step %d", i))
		pool.free <- hex.EncodeToString(id[:])
	}
	return pool
}

// detachAll removes leftover sandboxes. It must be called before the pool is used.
func (p *sandboxPool) detachAll(ctx context.Context) error {
	if p.sandboxes == nil {
		return nil
	}

	var errs []error
	for range maxSteps {
		id := <-p.free
		errs = append(errs, p.sandboxes.Detach(ctx, id))
		p.free <- id
	}

	return errors.Join(errs...)
}

// New implements network.Provider.
func (p *sandboxPool) New(ctx context.Context, _ string, _ network.NamespaceOptions) (network.Namespace, error) {
	if p.sandboxes == nil {
		return network.NewNoneProvider().New(ctx, "", network.NamespaceOptions{})
	}

	select {
	case id := <-p.free:
		sandbox, err := p.sandboxes.Attach(ctx, id, engine.Attachment{Name: "of a build"})
		if err != nil {
			err = errors.Join(fmt.Errorf("set up the network of a build step: %w", err),
				p.sandboxes.Detach(context.WithoutCancel(ctx), id))
			p.free <- id
			return nil, err
		}

		return &stepSandbox{pool: p, id: id, path: sandbox.NetNS}, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// Close implements network.Provider.
func (p *sandboxPool) Close() error { return nil }

// stepSandbox is the network namespace of one build step.
type stepSandbox struct {
	pool     *sandboxPool
	id, path string
	once     sync.Once
}

// Set implements network.Namespace.
func (sb *stepSandbox) Set(s *specs.Spec) error {
	join := oci.WithLinuxNamespace(specs.LinuxNamespace{Type: specs.NetworkNamespace, Path: sb.path})
	return join(context.Background(), nil, nil, s)
}

// Sample implements network.Namespace. It collects no statistics.
func (sb *stepSandbox) Sample() (*types.NetworkSample, error) { return nil, nil }

// Close implements network.Namespace.
func (sb *stepSandbox) Close() (err error) {
	sb.once.Do(func() {
		err = sb.pool.sandboxes.Detach(context.Background(), sb.id)
		sb.pool.free <- sb.id
	})
	return err
}
