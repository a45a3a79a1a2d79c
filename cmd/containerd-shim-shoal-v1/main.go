// Command containerd-shim-shoal-v1 supervises one container. It is runc's parent, writes the container's log and exit
// status to files, and reports to containerd. It is a separate process so that it outlives shoald, and it is small
// because every container start pays for it.
//
// It is containerd's runc shim with two additions: a built-in log writer, which saves a logging process per
// container, and an exit record that reaches the disk before the exit is published. It contains no policy.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/manager"
	"github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/task"
	"github.com/containerd/containerd/v2/pkg/shim"
	"github.com/containerd/containerd/v2/pkg/shutdown"
	"github.com/containerd/containerd/v2/plugins"
	"github.com/containerd/plugin"
	"github.com/containerd/plugin/registry"
)

func main() {
	sigchld := make(chan os.Signal, 1)
	registerTaskService(sigchld)

	done := make(chan struct{})
	go func() {
		defer close(done)
		shims := fastStopManager{manager.NewShimManager("io.containerd.runc.v2")}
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

			signal.Notify(sigchld, syscall.SIGCHLD)
			svc := &taskService{containers: map[string]*containerState{}}
			publisher := exitRecorder{pub.(shim.Publisher), svc}
			svc.TTRPCTaskService, err = task.NewTaskService(ic.Context, publisher, stop.(shutdown.Service))
			return svc, err
		},
	})
}
