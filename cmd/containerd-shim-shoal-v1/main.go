// Command containerd-shim-shoal-v1 supervises a few containers. It is their parent, writes their logs and exit statuses
// to files, and reports exits to the daemon. It is a separate process so that it outlives shoald.
//
// It serves containerd's task API and keeps the bundles of containerd's runc shim. Unlike that shim, it writes logs
// itself, syncs an exit to the disk before it publishes it, takes shortcuts around the OCI runtime, and makes crun
// confine a container as runc does. It contains no other policy. Nothing that one container does may block the others,
// or stay allocated after it is deleted.
package main

import (
	"context"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"

	"github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/manager"
	"github.com/containerd/containerd/v2/pkg/shim"
	"github.com/containerd/containerd/v2/pkg/shutdown"
	"github.com/containerd/containerd/v2/plugins"
	"github.com/containerd/plugin"
	"github.com/containerd/plugin/registry"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/lib/heap"
	"shoal.dev/shoal/internal/lib/timerslack"
)

const (
	listenerFD = 3 // inherited from the process that starts the shim
	// gcPercent replaces containerd's 40, with which a heap this small is collected several times in each start.
	gcPercent = 100
)

func main() {
	reaper := newReaper()
	sigchld := make(chan os.Signal, 1)
	registerTaskService(reaper, sigchld)

	done := make(chan struct{})
	go func() {
		defer close(done)
		shims := manager.NewShimManager("io.containerd.runc.v2")
		shim.RunShim(context.Background(), shims, func(c *shim.Config) { c.NoReaper = true })
	}()

	for {
		select {
		case <-sigchld:
			reaper.reap()
		case <-done:
			return
		}
	}
}

// registerTaskService registers the shim's one plugin. SIGCHLD goes to sigchld once the plugin has started; the
// short-lived "start" and "delete" calls start no plugin and wait for their children themselves.
func registerTaskService(reaper *reaper, sigchld chan<- os.Signal) {
	registry.Register(&plugin.Registration{
		Type:     plugins.TTRPCPlugin,
		ID:       "task",
		Requires: []plugin.Type{plugins.EventPlugin, plugins.InternalPlugin},
		InitFn: func(ic *plugin.InitContext) (any, error) {
			publisher, err := ic.GetByID(plugins.EventPlugin, "publisher")
			if err != nil {
				return nil, err
			}

			stopper, err := ic.GetByID(plugins.InternalPlugin, "shutdown")
			if err != nil {
				return nil, err
			}

			debug.SetGCPercent(gcPercent)
			go heap.ReleaseAtRest(ic.Context)
			timerslack.Raise()
			syscall.CloseOnExec(listenerFD) // in a child, it would make a dead shim look alive
			signal.Notify(sigchld, syscall.SIGCHLD)

			svc := &taskService{
				launcher:   &launcher{reaper: reaper},
				publisher:  publisher.(shim.Publisher),
				stop:       stopper.(shutdown.Service).Shutdown,
				containers: map[string]*container{},
			}
			if os.Getenv(shimdata.LeaseVariable) != "" {
				go svc.stopAtEOF(os.Stdin)
			}

			return svc, nil
		},
	})
}
