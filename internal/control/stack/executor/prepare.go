package executor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/stack/imageprep"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/lib/wait"
)

// maxParallelPulls limits the images of one stack that are pulled at a time.
const maxParallelPulls = 8

// preparer runs the [cluster.Preparation] of each rollout in a goroutine of its own, so that a slow registry holds up
// no other stack. Only [Controller.RunRollouts] calls its methods.
type preparer struct {
	executor *Controller
	log      *slog.Logger
	running  map[string]runningPreparation // by stack
	workers  sync.WaitGroup
}

type runningPreparation struct {
	baseIndex uint64 // identifies the rollout
	cancel    context.CancelFunc
}

// findPreparingRollout returns a stack's rollout if that waits for its images, and otherwise nil.
func findPreparingRollout(snap *store.Snapshot, name string) *cluster.Rollout {
	stack, ok := store.Get[*cluster.Stack](snap, name)
	if !ok || !stack.IsRollingOut() || stack.Rollout.Preparation == nil || stack.Rollout.Preparation.Failure != "" {
		return nil
	}
	return stack.Rollout
}

// update cancels the preparations that no rollout waits for any more, and starts those of the due stacks.
func (p *preparer) update(ctx context.Context, snap *store.Snapshot, due map[string]time.Time) {
	for name, running := range p.running {
		if r := findPreparingRollout(snap, name); r == nil || r.BaseIndex != running.baseIndex {
			running.cancel()
			delete(p.running, name)
		}
	}

	for name := range due {
		r := findPreparingRollout(snap, name)
		if _, isRunning := p.running[name]; r == nil || isRunning {
			continue
		}

		ctx, cancel := context.WithCancel(ctx)
		p.running[name] = runningPreparation{r.BaseIndex, cancel}
		p.workers.Go(func() { p.prepareUntilStored(ctx, name, r) })
	}
}

func (p *preparer) prepareUntilStored(ctx context.Context, name string, r *cluster.Rollout) {
	for ctx.Err() == nil {
		err := p.executor.prepare(ctx, name, r)
		if err == nil || ctx.Err() != nil {
			return
		}

		p.log.Warn("failed to prepare a rollout", "stack", name, "error", err)
		_ = wait.Sleep(ctx, RolloutRetry) // the loop sees the end of ctx
	}
}

// prepare pulls the images of a rollout, and stores the result. The rollout's first moves are part of the same write.
func (c *Controller) prepare(ctx context.Context, name string, r *cluster.Rollout) error {
	m, err := c.control.ActiveManager()
	if err != nil {
		return err
	}

	pulls := r.Preparation.Pulls
	images := make([]imageprep.PulledImage, len(pulls))
	pulling, pullCtx := errgroup.WithContext(ctx)
	pulling.SetLimit(maxParallelPulls)
	for i, pull := range pulls {
		pulling.Go(func() (err error) {
			images[i], err = imageprep.PullAndInspect(pullCtx, c.control, m, findChange(r, pull.Service), pull)
			return err
		})
	}

	failure, hasFailed := errors.AsType[*imageprep.PullError](pulling.Wait())
	if ctx.Err() != nil { // the pulls were cut short, so their results mean nothing
		return ctx.Err()
	}

	return c.control.InOneGroup(ctx, func(ctx context.Context, d control.Draft) error {
		if current := findPreparingRollout(d.State(), name); current == nil || current.BaseIndex != r.BaseIndex {
			return nil
		}

		stack := history.LoadStack(d.State(), name)
		p := stack.Rollout.Preparation
		if hasFailed {
			p.FailedService, p.Failure = failure.Service, history.Shorten(failure.Message)
		} else if err := completeSpecs(d, stack, images); err != nil {
			p.FailedService, p.Failure = p.Services[0], history.Shorten(err.Error())
		} else {
			stack.Rollout.Preparation = nil
		}

		_, err := Advance(ctx, d, stack)
		return err
	})
}

// findChange returns the change that gives a service its spec. Every pull of a rollout has one.
func findChange(r *cluster.Rollout, service string) *cluster.ServiceChange {
	i := slices.IndexFunc(r.Changes, func(c *cluster.ServiceChange) bool { return c.Name == service && c.Spec != nil })
	return r.Changes[i]
}

// If a registry does not answer a submission, its specs lack digests, platforms or slot volumes. The preparation makes
// up for those lookups once nodes have the images, so the services and the revision end up as without the outage.

// completeSpecs adds what a preparation has learned to a stack's pending changes, and to its revision. images has an
// element for each pull.
func completeSpecs(d control.Draft, stack *cluster.Stack, images []imageprep.PulledImage) error {
	warn := func(warning string) {
		if o := stack.Latest(); len(o.Warnings) < history.MaxKeptWarnings {
			o.Warnings = append(o.Warnings, history.Shorten(warning))
		}
	}

	before := rollout.Specs{}
	for _, c := range stack.Rollout.Changes {
		if c.Spec != nil {
			before[c.Name] = *cluster.CloneSpec(c.Spec)
		}
	}

	hasLearned := false
	for i, pull := range stack.Rollout.Preparation.Pulls {
		template := &findChange(stack.Rollout, pull.Service).Spec.TaskTemplate
		if found := images[i].InRegistry; found != nil {
			imageprep.PinDigest(template, found)
			hasLearned = true
		} else if pull.NeedsDigest {
			warn(fmt.Sprintf("the digest of %s is unknown, so nodes may run different versions of it: "+
				"deploy with --pull once its registry answers", pull.Image))
		}

		if stored := images[i].OnNode; pull.ReadsVolumes && stored != nil {
			c := template.ContainerSpec
			c.Mounts = cluster.WithSlotVolumes(pull.Service, stack.ID, c, stored.Volumes)
			hasLearned = true
		} else if pull.ReadsVolumes {
			warn(imageprep.DescribeUnreadVolumes([]string{pull.Service}))
		}
	}
	if !hasLearned {
		return nil
	}

	// These specs share their containers with the changes, so those get the inherited mounts.
	var changed []swarm.ServiceSpec
	for _, c := range stack.Rollout.Changes {
		if c.Spec != nil {
			changed = append(changed, *c.Spec)
		}
	}
	if _, err := imageprep.InheritSlotVolumes(d.State(), stack.ID, changed); err != nil {
		return err
	}
	return completeRevision(d, stack, before, changed)
}

// completeRevision copies what specs have gained since before into a stack's latest revision, so that a rollback to it
// keeps their digests, platforms and mounts. The manual changes in both stay out of it.
func completeRevision(d control.Draft, stack *cluster.Stack, before rollout.Specs, specs []swarm.ServiceSpec) error {
	stored, ok := store.Get[*cluster.Config](d.State(), stack.Latest().ID)
	if !ok {
		return errors.New("the revision was removed")
	}

	revision := history.ReadRevision(stored)
	for _, spec := range specs {
		name := spec.Name
		kept, ok := revision.Services[name]
		if !ok {
			continue
		}

		completed := drift.Merge(new(before[name]), &spec, &kept)
		completed.TaskTemplate.Networks = kept.TaskTemplate.Networks // by name
		completed.TaskTemplate.ForceUpdate = 0
		revision.Services[name] = policy.Fill(policy.For(d.State(), stack.ID), completed)
	}

	updated, _, err := revision.Config(stack.ID, stack.Latest().Number)
	if err != nil {
		return err
	}

	config := stored.Clone().(*cluster.Config)
	config.Spec.Data = updated.Data
	d.Apply(store.PutSpec(config))
	return nil
}
