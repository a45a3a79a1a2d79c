// Command containerd-shim-shoal-v1 supervises a few containers. It is their parent, writes their logs and exit statuses
// to files, and reports exits to the daemon. It is a separate process so that it outlives shoald.
//
// It is containerd's runc shim with four additions: a built-in log writer, which saves a logging process per
// container, an exit record that reaches the disk before the exit is published, shortcuts around the runtime, and the
// steps that make crun confine a container as runc does. It contains no other policy. Nothing that one container does
// may block the others, or stay allocated after it is deleted.
package main

import (
	"context"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	"github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/manager"
	"github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/task"
	"github.com/containerd/containerd/v2/pkg/shim"
	"github.com/containerd/containerd/v2/pkg/shutdown"
	"github.com/containerd/containerd/v2/plugins"
	"github.com/containerd/go-runc"
	"github.com/containerd/plugin"
	"github.com/containerd/plugin/registry"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

const (
	listenerFD = 3 // inherited from the process that starts the shim
	// gcPercent replaces containerd's 40, with which a heap this small is collected several times in each start.
	gcPercent = 100
)

func main() {
	sigchld := make(chan os.Signal, 1)
	registerTaskService(sigchld)

	done := make(chan struct{})
	go func() {
		defer close(done)
		shims := manager.NewShimManager("io.containerd.runc.v2")
		shim.RunShim(context.Background(), shims, func(c *shim.Config) { c.NoReaper = true })
	}()

	for {
		select {
		case <-sigchld:
			reapChildren()
		case <-done:
			return
		}
	}
}

// registerTaskService registers the shim's one plugin. SIGCHLD goes to sigchld once the plugin has started; the
// short-lived "start" and "delete" calls start no plugin and wait for their children themselves.
func registerTaskService(sigchld chan<- os.Signal) {
	// shim.RunShim starts every plugin that an imported package has registered, so drop those.
	registry.Reset()
	registry.Register(&plugin.Registration{
		Type:     plugins.TTRPCPlugin,
		ID:       "task",
		Requires: []plugin.Type{plugins.EventPlugin, plugins.InternalPlugin},
		InitFn: func(ic *plugin.InitContext) (any, error) {
			pub, err := ic.GetByID(plugins.EventPlugin, "publisher")
			if err != nil {
				return nil, err
			}

			stop, err := ic.GetByID(plugins.InternalPlugin, "shutdown")
			if err != nil {
				return nil, err
			}

			debug.SetGCPercent(gcPercent)
			syscall.CloseOnExec(listenerFD) // in a child, it would make a dead shim look alive
			signal.Notify(sigchld, syscall.SIGCHLD)

			svc := &taskService{containers: map[string]*containerState{}}
			publisher := exitRecorder{pub.(shim.Publisher), svc}
			ctx := context.WithoutCancel(ic.Context) // containerd's OOM watcher spins once that one is done
			svc.TTRPCTaskService, err = task.NewTaskService(ctx, publisher, stop.(shutdown.Service))
			if err != nil {
				return nil, err
			}

			runc.Monitor = runtimeMonitor{runc.Monitor, &sealedProgram{}}
			if os.Getenv(shimdata.LeaseVariable) != "" {
				go svc.shutdownAtEOF(ctx, os.Stdin)
			}

			return svc, nil
		},
	})
}
