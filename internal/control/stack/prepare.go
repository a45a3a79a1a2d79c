package stack

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/wait"
)

// maxParallelPulls limits the images of one stack that are pulled at a time.
const maxParallelPulls = 8

// preparer runs the [cluster.Preparation] of each rollout in a goroutine of its own, so that a slow registry holds up no
// other stack. Only [Controller.RunRollouts] calls its methods.
type preparer struct {
	stacks  *Controller
	log     *slog.Logger
	running map[string]runningPreparation // by stack
	workers sync.WaitGroup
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
		err := p.stacks.prepare(ctx, name, r)
		if err == nil || ctx.Err() != nil {
			return
		}

		p.log.Warn("failed to prepare a rollout", "stack", name, "error", err)
		_ = wait.Sleep(ctx, rolloutRetry) // the loop sees the end of ctx
	}
}

// prepare pulls the images of a rollout, and stores the result. The rollout's first moves are part of the same write.
func (c *Controller) prepare(ctx context.Context, name string, r *cluster.Rollout) error {
	m, err := c.control.ActiveManager()
	if err != nil {
		return err
	}

	pulls := r.Preparation.Pulls
	images := make([]pulledImage, len(pulls))
	pulling, pullCtx := errgroup.WithContext(ctx)
	pulling.SetLimit(maxParallelPulls)
	for i, pull := range pulls {
		pulling.Go(func() (err error) {
			images[i], err = c.pullAndInspect(pullCtx, m, findChange(r, pull.Service), pull)
			return err
		})
	}

	failure, hasFailed := errors.AsType[*pullError](pulling.Wait())
	if ctx.Err() != nil { // the pulls were cut short, so their results mean nothing
		return ctx.Err()
	}

	return c.inOneGroup(ctx, func(ctx context.Context, d draft) error {
		if current := findPreparingRollout(d.snapshot(), name); current == nil || current.BaseIndex != r.BaseIndex {
			return nil
		}

		stack := loadStack(d.snapshot(), name)
		p := stack.Rollout.Preparation
		if hasFailed {
			p.FailedService, p.Failure = failure.service, shorten(failure.message)
		} else if err := d.completeSpecs(stack, images); err != nil {
			p.FailedService, p.Failure = p.Services[0], shorten(err.Error())
		} else {
			stack.Rollout.Preparation = nil
		}

		_, err := d.advance(ctx, stack)
		return err
	})
}

// findChange returns the change that gives a service its spec. Every pull of a rollout has one.
func findChange(r *cluster.Rollout, service string) *cluster.ServiceChange {
	i := slices.IndexFunc(r.Changes, func(c *cluster.ServiceChange) bool { return c.Name == service && c.Spec != nil })
	return r.Changes[i]
}
