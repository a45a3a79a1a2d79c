package builder

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"

	controlapi "github.com/moby/buildkit/api/services/control"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/reach"
)

// maxSteps limits the number of concurrent steps across all builds.
const maxSteps = 8

// sandboxPool lends build steps an isolated sandbox on the default bridge. The sandbox IDs are fixed, so that
// leftovers of a crashed daemon can be found.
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
	var errs []error
	for range maxSteps {
		id := <-p.free
		errs = append(errs, p.sandboxes.Detach(ctx, id))
		p.free <- id
	}

	return errors.Join(errs...)
}

// lend calls use with the path of a sandbox's network namespace, and then removes the sandbox.
func (p *sandboxPool) lend(ctx context.Context, egress *reach.Egress, use func(netNS string) error) (err error) {
	var id string
	select {
	case id = <-p.free:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() {
		err = errors.Join(err, p.sandboxes.Detach(context.WithoutCancel(ctx), id))
		p.free <- id
	}()

	sandbox, err := p.sandboxes.Attach(ctx, id, engine.Attachment{
		Name:     "of a build",
		Networks: []engine.EndpointRequest{{Network: network.NetworkBridge, IsIsolated: true}},
		Egress:   egress,
	})
	if err != nil {
		return fmt.Errorf("set up the network of a build step: %w", err)
	}

	return use(sandbox.NetNS)
}

// stepHostname matches the results of [nameSteps].
var stepHostname = regexp.MustCompile(`^build-[0-9a-f]{32}$`)

// nameSteps gives a build's steps their owner's host name, and returns it. Nothing else tells whose a step is.
func nameSteps(request *controlapi.SolveRequest, owner string) string {
	hostname := fmt.Sprintf("build-%.16x", sha256.Sum256([]byte(owner)))
	request.FrontendAttrs["hostname"] = hostname
	return hostname
}

// egressOfStep returns where the step with a host name may connect.
func (b *Builder) egressOfStep(hostname string) *reach.Egress {
	if run := b.capped.Load(); run != nil && run.hostname == hostname {
		return run.options.Capped.Egress
	}
	if stepHostname.MatchString(hostname) { // its build has just been canceled
		return &reach.Egress{}
	}
	return nil
}
