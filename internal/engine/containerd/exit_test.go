package containerd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// A call that races with the container's exit either succeeds or fails with Conflict or NotFound.
func TestCallsRacingWithExit(t *testing.T) {
	fx := sharedFixture(t)
	ctx, e := t.Context(), fx.engine
	run := func(id string, command ...string) error {
		x, err := e.CreateExec(ctx, id, container.ExecCreateRequest{Cmd: command})
		if err != nil {
			return err
		}

		return e.StartExec(ctx, x, engine.ExecStart{Detach: true})
	}

	grace := time.Duration(0)
	for name, do := range map[string]func(id string) error{
		"kill":   func(id string) error { return e.Kill(ctx, id, "WINCH") },
		"stop":   func(id string) error { return e.Stop(ctx, id, engine.StopOptions{Timeout: &grace}) },
		"pause":  func(id string) error { return e.Pause(ctx, id) },
		"exec":   func(id string) error { return run(id, "true") },
		"resize": func(id string) error { return e.Resize(ctx, id, 10, 10) },
		"top":    func(id string) error { _, err := e.Top(ctx, id, nil); return err },
		"stats":  func(id string) error { _, err := e.Stats(ctx, id); return err },
		"files":  func(id string) error { _, err := e.StatFile(ctx, id, "/etc"); return err },
		"update": func(id string) error {
			_, err := e.Update(ctx, id, container.UpdateConfig{Resources: container.Resources{Memory: 100 << 20}})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			for range 2 {
				id, _, err := e.Create(ctx, engine.Spec{
					Config:     &container.Config{Image: "busybox:test", Cmd: script("sleep 100ms"), Tty: true},
					HostConfig: &container.HostConfig{NetworkMode: "none"},
				})
				if err != nil {
					t.Fatal(err)
				}

				ended, err := e.Wait(ctx, id, container.WaitConditionNextExit)
				if err != nil {
					t.Fatal(err)
				}

				if err := e.Start(ctx, id); err != nil {
					t.Fatal(err)
				}

				var wg sync.WaitGroup
				over := make(chan struct{})
				for range 2 {
					wg.Go(func() {
						for {
							if err := do(id); err != nil && !errdefs.IsConflict(err) && !errdefs.IsNotFound(err) {
								t.Error(fmt.Errorf("%T: %w", err, err))
								return
							}

							select {
							case <-over:
								return
							default:
							}

							if name == "pause" {
								_ = e.Unpause(ctx, id)
							}
						}
					})
				}

				<-ended
				close(over)
				wg.Wait()
				if err := e.Purge(ctx, id, true); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// Removing a container also removes the cgroups of an interrupted start.
func TestCutOffStart(t *testing.T) {
	fx := sharedFixture(t)
	fx.checkLeaks(t)
	id, _, err := fx.engine.Create(t.Context(), engine.Spec{
		Config:     &container.Config{Image: "busybox:test"},
		HostConfig: &container.HostConfig{NetworkMode: "none"},
	})
	if err != nil {
		t.Fatal(err)
	}

	root := "/sys/fs/cgroup/pids" // cgroup v1
	if _, err := os.Stat(root); err != nil {
		root = "/sys/fs/cgroup"
	}

	if err := os.MkdirAll(filepath.Join(root, cgroupParent(fx.dir), id), 0o755); err != nil {
		t.Fatal(err)
	}

	if err := fx.engine.Purge(t.Context(), id, true); err != nil {
		t.Fatal(err)
	}
}

func TestRemovalIsAnnouncedLast(t *testing.T) {
	fx := sharedFixture(t)
	id := fx.create(t, engine.Spec{Config: &container.Config{Cmd: []string{"true"}}})
	dir := fx.engine.cfg.containerDir(id)
	if err := os.MkdirAll(dir+strings.Repeat("/slow", 100), 0o700); err != nil {
		t.Fatal(err)
	}

	announced := must(fx.engine.Wait(t.Context(), id, container.WaitConditionRemoved))
	statErr := make(chan error, 1)
	go func() {
		<-announced
		_, err := os.Stat(dir)
		statErr <- err
	}()

	if err := fx.engine.Remove(t.Context(), id, false); err != nil {
		t.Fatal(err)
	}
	if err := <-statErr; !os.IsNotExist(err) {
		t.Errorf("the directory outlived the announcement: %v", err)
	}
}
