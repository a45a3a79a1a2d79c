package child

import (
	"context"

	"github.com/moby/buildkit/frontend"
	"github.com/moby/buildkit/session"
	"github.com/moby/buildkit/solver"
	"github.com/moby/buildkit/solver/pb"
	"github.com/moby/buildkit/worker"
)

// ResolveOp implements worker.Worker. It wraps only the steps of capped builds, since BuildKit leaves a wrapped step
// out of the provenance that buildx can ask for.
func (w *engineWorker) ResolveOp(
	v solver.Vertex,
	bridge frontend.FrontendLLBBridge,
	sessions *session.Manager,
	proxy worker.ProxyOpt,
) (solver.Op, error) {
	op, err := w.Worker.ResolveOp(v, bridge, sessions, proxy)
	step, _ := v.Sys().(*pb.Op)
	if err == nil && step.GetExec().GetMeta().GetCgroupParent() != "" {
		op = releasingOp{op}
	}
	return op, err
}

// releasingOp releases what a failed step has written. BuildKit 0.33 forgets that if the step was canceled, and the
// files then stay on the disk, in use, until the daemon ends.
type releasingOp struct{ solver.Op }

// Exec implements solver.Op.
func (op releasingOp) Exec(ctx context.Context, job solver.JobContext, in []solver.Result) ([]solver.Result, error) {
	results, err := op.Op.Exec(ctx, job, in)
	if err == nil {
		return results, nil
	}

	for _, result := range results {
		_ = result.Release(context.WithoutCancel(ctx)) // the step's error counts
	}
	return nil, err
}
