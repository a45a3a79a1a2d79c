package containerd

import (
	"context"
	"io/fs"
	"path/filepath"
	"sync"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// storedBytes returns the disk usage of blobs and snapshots.
func (fx *fixture) storedBytes(t *testing.T) (sum int64) {
	t.Helper()
	for _, plugin := range []string{"io.containerd.content.v1.content", "io.containerd.snapshotter.v1.overlayfs"} {
		_ = filepath.WalkDir(filepath.Join(fx.dir, "root", "containerd", plugin),
			func(_ string, d fs.DirEntry, err error) error {
				if err == nil && d.Type().IsRegular() && d.Name() != "metadata.db" {
					if i, err := d.Info(); err == nil {
						sum += i.Size()
					}
				}

				return nil
			})
	}

	return sum
}

// An image's disk space is free by the time a removal or prune returns.
func TestRemovalFreesTheDisk(t *testing.T) {
	fx := sharedFixture(t)
	ctx := t.Context()
	for name, remove := range map[string]func(ref string) error{
		"rmi": func(ref string) error { _, err := fx.engine.RemoveImage(ctx, ref, false); return err },
		"prune": func(ref string) error {
			if err := fx.engine.TagImage(ctx, "busybox:test", ref); err != nil { // makes the pulled image dangling
				return err
			}
			if _, err := fx.engine.RemoveImage(ctx, ref, false); err != nil {
				return err
			}

			_, err := fx.engine.PruneImages(ctx, nil)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			img, err := busybox("gc " + name)
			if err != nil {
				t.Fatal(err)
			}

			if err := fx.engine.images.CollectGarbage(fx.engine.withNamespace(ctx)); err != nil {
				t.Fatal(err)
			}

			before := fx.storedBytes(t)
			ref := fx.push(t, "gc/"+name+":1", img)
			if err := fx.engine.Pull(ctx, ref, engine.PullOptions{}, nil); err != nil {
				t.Fatal(err)
			}

			if got := fx.storedBytes(t); got <= before {
				t.Fatalf("a pull took %d bytes", got-before)
			}

			if err := remove(ref); err != nil {
				t.Fatal(err)
			}

			if got := fx.storedBytes(t); got > before {
				t.Errorf("%d bytes were not freed", got-before)
			}
		})
	}
}

// Concurrent pulls, removals and creates of one image each succeed or fail cleanly, and every created container can
// start.
func TestPullRemoveCreateAtOnce(t *testing.T) {
	fx := sharedFixture(t)
	ctx := t.Context()
	img, err := busybox("race")
	if err != nil {
		t.Fatal(err)
	}

	ref := fx.push(t, "race/a:1", img)
	var wg sync.WaitGroup
	made := make(chan string, 100)
	for range 6 {
		wg.Go(func() {
			if err := fx.engine.Pull(ctx, ref, engine.PullOptions{}, nil); err != nil {
				t.Errorf("pull: %v", err)
			}
		})
		wg.Go(func() {
			_, err := fx.engine.RemoveImage(ctx, ref, false)
			if err != nil && !errdefs.IsNotFound(err) && !errdefs.IsConflict(err) {
				t.Errorf("remove: %v", err)
			}
		})
		wg.Go(func() {
			id, _, err := fx.engine.Create(ctx, engine.Spec{
				Config:     &container.Config{Image: ref, Cmd: []string{"true"}},
				HostConfig: &container.HostConfig{NetworkMode: "none"},
			})
			if err == nil {
				made <- id
			} else if !errdefs.IsNotFound(err) {
				t.Errorf("create: %v", err)
			}
		})
	}

	wg.Wait()
	close(made)
	for id := range made {
		if err := fx.engine.Start(ctx, id); err != nil {
			t.Errorf("start: %v", err)
		}

		if err := fx.engine.Remove(context.WithoutCancel(ctx), id, true); err != nil {
			t.Error(err)
		}
	}

	_, _ = fx.engine.RemoveImage(ctx, ref, true)
}
