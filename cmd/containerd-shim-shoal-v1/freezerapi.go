package main

import (
	"context"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/v2/pkg/protobuf/types"
	"github.com/containerd/errdefs"
	"github.com/containerd/ttrpc"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

// registerFreezer serves [shimdata.FreezerService].
func (svc *taskService) registerFreezer(s *ttrpc.Server) {
	methods := map[string]ttrpc.Method{}
	for _, method := range []string{shimdata.MethodFreeze, shimdata.MethodThaw, shimdata.MethodLease} {
		methods[method] = func(ctx context.Context, unmarshal func(any) error) (any, error) {
			var r taskapi.UpdateTaskRequest
			if err := unmarshal(&r); err != nil {
				return nil, err
			}

			return &types.Empty{}, svc.callFreezer(ctx, method, &r)
		}
	}

	s.RegisterService(shimdata.FreezerService, &ttrpc.ServiceDesc{Methods: methods})
}

func (svc *taskService) callFreezer(ctx context.Context, method string, r *taskapi.UpdateTaskRequest) error {
	deadline, err := time.ParseDuration(r.Annotations[shimdata.AnnotationDeadline])
	if err != nil {
		return err
	}

	c, err := svc.findContainer(r.ID)
	switch {
	case err != nil:
		return err
	case c.freezer.cgroup == cgroup{}:
		return errdefs.ErrNotImplemented
	case method == shimdata.MethodFreeze:
		return c.freezer.freeze(ctx, deadline)
	case method == shimdata.MethodThaw:
		return c.freezer.thaw()
	}

	return c.freezer.setLease(r.Annotations[shimdata.AnnotationVolume], deadline)
}
