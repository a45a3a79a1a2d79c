package main

import (
	"context"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/v2/pkg/protobuf/types"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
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

			return &types.Empty{}, errgrpc.ToGRPC(svc.callFreezer(ctx, method, &r))
		}
	}

	s.RegisterService(shimdata.FreezerService, &ttrpc.ServiceDesc{Methods: methods})
}

func (svc *taskService) callFreezer(ctx context.Context, method string, r *taskapi.UpdateTaskRequest) error {
	f := svc.freezerOf(r.ID)
	deadline, err := time.ParseDuration(r.Annotations[shimdata.AnnotationDeadline])

	switch {
	case err != nil:
		return err
	case f.cgroup == nil:
		return errdefs.ErrNotFound
	case f.cgroup == cgroup{}:
		return errdefs.ErrNotImplemented
	case method == shimdata.MethodFreeze:
		return f.freeze(ctx, deadline)
	case method == shimdata.MethodThaw:
		return f.thaw()
	}

	return f.setLease(r.Annotations[shimdata.AnnotationVolume], deadline)
}

// freezerOf returns a container's freezer or, if it has not been created, one that has no cgroup.
func (svc *taskService) freezerOf(id string) *freezer {
	svc.mu.Lock()
	defer svc.mu.Unlock()

	if c := svc.containers[id]; c != nil && c.freezer != nil {
		return c.freezer
	}
	return &freezer{}
}

// Pause pauses a container for the user.
func (svc *taskService) Pause(ctx context.Context, r *taskapi.PauseRequest) (*types.Empty, error) {
	return &types.Empty{}, svc.freezerOf(r.ID).setPaused(ctx, true, func() error {
		_, err := svc.TTRPCTaskService.Pause(ctx, r)
		return err
	})
}

// Resume undoes Pause, unless the container's lease has ended meanwhile.
func (svc *taskService) Resume(ctx context.Context, r *taskapi.ResumeRequest) (*types.Empty, error) {
	return &types.Empty{}, svc.freezerOf(r.ID).setPaused(ctx, false, func() error {
		_, err := svc.TTRPCTaskService.Resume(ctx, r)
		return err
	})
}
