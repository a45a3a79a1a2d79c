package main

import (
	"context"
	"os"
	"syscall"
	"time"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
)

// execStartTimeout bounds the start of an exec, which its caller cannot cancel.
const execStartTimeout = 2 * time.Minute

// Start starts a container or an exec. An exec's start completes even if the daemon dies meanwhile: containerd records
// the PID last, and without it the next daemon could not kill the process.
func (svc *taskService) Start(ctx context.Context, r *taskapi.StartRequest) (*taskapi.StartResponse, error) {
	if r.ExecID == "" {
		return svc.TTRPCTaskService.Start(ctx, r)
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), execStartTimeout)
	defer cancel()

	state, err := svc.State(ctx, &taskapi.StateRequest{ID: r.ID, ExecID: r.ExecID})
	if err != nil {
		return nil, err
	}

	// Opening a FIFO for writing blocks until it has a reader, and the daemon's may be gone.
	for _, path := range []string{state.Stdout, state.Stderr} {
		if reader, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0); err == nil {
			defer reader.Close()
		}
	}

	var resp *taskapi.StartResponse
	err = svc.freezerOf(r.ID).startExec(ctx, func() (err error) {
		resp, err = svc.TTRPCTaskService.Start(ctx, r)
		return err
	})
	return resp, err
}
