// Package imageprep gets the images of a rollout ready. It has nodes pull them before any service changes, and adds to
// the specs what only an image can tell: its digest, its platforms and its volumes.
package imageprep

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/registry"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/registryauth"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/volume/homes"
)

// PulledImage is what a preparation has learned of an image. A field is nil if it was not needed, or is still unknown.
type PulledImage struct {
	OnNode     *engine.StoredImage
	InRegistry *registry.DistributionInspect
}

// PullAndInspect carries out a pull, and the lookups that it asks for. Its error is a [*PullError].
func PullAndInspect(
	ctx context.Context,
	c *control.Control,
	m *control.Manager,
	change *cluster.ServiceChange,
	pull cluster.ImagePull,
) (PulledImage, error) {
	onNode, err := newPuller(m, change, pull).run(ctx)
	unpinned := PulledImage{OnNode: onNode}
	if err != nil || !pull.NeedsDigest {
		return unpinned, err
	}

	// The leader asks the registry itself, because a worker must not choose the image that other nodes run.
	image := control.ImageWithCredentials(m.Store.Snapshot(), change, pull.Image)
	found, err := c.DescribeWithLogins(ctx, pull.Image, registryauth.OfService(image.Auth, image.SwarmAuth))
	if err != nil {
		return unpinned, nil
	}

	pinned := cluster.CloneSpec(change.Spec)
	PinDigest(&pinned.TaskTemplate, found)
	if mismatch := control.DescribePlatformMismatch(m.Store.Snapshot(), pinned, nil); mismatch != "" {
		return unpinned, &PullError{pull.Service, mismatch}
	}

	// This downloads nothing, unless the tag has just moved.
	pull.Image = cluster.ImageOf(pinned)
	onNode, err = newPuller(m, change, pull).run(ctx)
	return PulledImage{OnNode: onNode, InRegistry: found}, err
}

const (
	// pullTimeout bounds all attempts at one image. It equals the time that a task gets for its pull. A node gives up
	// much earlier on a registry that sends nothing.
	pullTimeout = time.Hour
	// pullRetry is the pause before a node is asked again, and how often a pull checks that its node is still up.
	pullRetry = time.Second
	// maxUnanswered is how often a node that is up may fail to answer, as it does just after a change of leader.
	maxUnanswered = 5
)

// PullError is a failed pull that fails the revision.
type PullError struct{ Service, Message string }

func (e *PullError) Error() string { return e.Message }

// puller carries out one [cluster.ImagePull].
type puller struct {
	cluster.ImagePull
	m      *control.Manager
	change *cluster.ServiceChange
	// results has an element for each of Nodes, which is nil unless the node has answered.
	results []*control.PullResult
}

func newPuller(m *control.Manager, change *cluster.ServiceChange, pull cluster.ImagePull) *puller {
	return &puller{
		ImagePull: pull,
		m:         m,
		change:    change,
		results:   make([]*control.PullResult, len(pull.Nodes)),
	}
}

func hasPulled(r *control.PullResult) bool { return r != nil && r.Failure == "" }

func hasFailedToPull(r *control.PullResult) bool { return r != nil && r.Failure != "" }

// run pulls the image, and returns a [*PullError] if the service cannot do with the result. Nodes that do not answer
// are no reason for that. With ReadsVolumes it also returns the image, if a node describes it.
func (p *puller) run(ctx context.Context) (*engine.StoredImage, error) {
	ctx, cancel := context.WithTimeout(ctx, pullTimeout)
	defer cancel()

	p.askNodes(ctx, func(*control.PullResult) bool { return true })
	if p.isWorthRetrying() && wait.Sleep(ctx, pullRetry) == nil {
		p.askNodes(ctx, hasFailedToPull)
	}

	tag, digest := cluster.SplitDigest(p.Image)
	if ctx.Err() != nil {
		message := fmt.Sprintf("cannot pull %s within %.0f minutes", tag, pullTimeout.Minutes())
		return nil, &PullError{p.Service, message}
	}

	// A plain tag may be in no registry, and exist only on another node. The service's tasks end up there.
	var stored *engine.StoredImage
	mayBeElsewhere := p.hasFailed() && digest == ""
	if mayBeElsewhere {
		stored = p.m.FindImageOnAny(ctx, control.EligibleNodes(p.m.Store.Snapshot(), p.change.Spec), p.Image)
	}
	if p.hasFailed() && stored == nil {
		return nil, p.describeFailure(tag)
	}

	if stored == nil && p.ReadsVolumes {
		stored = p.m.FindImageOnAny(ctx, p.listHolders(), p.Image)
	}
	return stored, nil
}

// hasFailed reports whether a node that needs the image has failed to pull it.
func (p *puller) hasFailed() bool {
	if p.NeedsOne && slices.ContainsFunc(p.results, hasPulled) {
		return false
	}
	return slices.ContainsFunc(p.results, hasFailedToPull)
}

// isWorthRetrying reports whether a second round may succeed. Within each, a node repeats the requests that the registry
// answers with 429 or 503.
func (p *puller) isWorthRetrying() bool {
	hasPeer := slices.ContainsFunc(p.results, hasPulled) // from which the others can fetch the image now
	mayPass := slices.ContainsFunc(p.results, func(r *control.PullResult) bool {
		return hasFailedToPull(r) && !r.IsAbsent
	})
	wasRetried := p.NeedsOne && len(p.Nodes) > 1
	return p.hasFailed() && !wasRetried && (hasPeer || mayPass)
}

func (p *puller) listHolders() (nodes []*cluster.Node) {
	for i, id := range p.Nodes {
		if n, ok := p.m.Store.Snapshot().Node(id); ok && hasPulled(p.results[i]) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func (p *puller) describeFailure(tag string) *PullError {
	i := slices.IndexFunc(p.results, hasFailedToPull)
	node := homes.Hostname(p.m.Store.Snapshot(), p.Nodes[i])
	cause := control.TrimPullPrefix(p.results[i].Failure)
	return &PullError{p.Service, fmt.Sprintf("cannot pull %s on %s: %s", tag, node, cause)}
}

// askNodes asks the nodes whose last result is selected: all at once or, with NeedsOne, until the first succeeds.
func (p *puller) askNodes(ctx context.Context, isSelected func(*control.PullResult) bool) {
	var asking sync.WaitGroup
	defer asking.Wait()

	for i, id := range p.Nodes {
		if !isSelected(p.results[i]) {
			continue
		}

		asking.Go(func() {
			if result := p.askNode(ctx, id); result != nil {
				p.results[i] = result
			}
		})
		if p.NeedsOne {
			asking.Wait()
			if hasPulled(p.results[i]) {
				return
			}
		}
	}
}

// askNode has a node pull the image. It returns nil if the node does not answer, or goes down meanwhile.
func (p *puller) askNode(ctx context.Context, id string) *control.PullResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// The connection to a machine that has lost its power stays open for a while.
	go func() {
		defer cancel()
		for homes.IsUp(p.m.Store.Snapshot(), id) {
			if wait.Sleep(ctx, pullRetry) != nil {
				return
			}
		}
	}()

	image := control.ImageWithCredentials(p.m.Store.Snapshot(), p.change, p.Image)
	for attempt := 1; ctx.Err() == nil && attempt <= maxUnanswered; attempt++ {
		if result, err := p.m.PullImage(ctx, id, image); err == nil {
			return &result
		}
		_ = wait.Sleep(ctx, pullRetry) // the loop sees the end of ctx
	}
	return nil
}
