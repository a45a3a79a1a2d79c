package containerd

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/engine"
)

// TestMountedImages: containers see an image's files, or a part of them, write to a copy of their own, and keep it over the
// image's removal, a collection and a restart, until they go.
func TestMountedImages(t *testing.T) {
	l := real(t)
	ctx := t.Context()
	names, err := l.engine.Load(ctx, dockerArchive("mounted:test", withFiles(t)))
	if err != nil {
		t.Fatal(err)
	}

	image := func(target, subpath string, readOnly bool) mount.Mount {
		return mount.Mount{
			Type:         mount.TypeImage,
			Source:       names[0],
			Target:       target,
			ReadOnly:     readOnly,
			ImageOptions: &mount.ImageOptions{Subpath: subpath},
		}
	}
	h := container.HostConfig{Mounts: []mount.Mount{image("/img", "", false), image("/part", "data", true), image("/file", "etc/mark", true)}}
	id, out, code := l.shell(t, "busybox:test", "ls /img/data /part; cat /file; touch /part/x; ls /img/new; echo > /img/new", &h)
	if code != 0 || strings.Count(out, "f\nl\n") != 2 || !strings.Contains(out, "volumes") || !strings.Contains(out, "/part/x: Read-only file system") || !strings.Contains(out, "/img/new: No such file") {
		t.Errorf("exit code %d, output:\n%s", code, out)
	}

	if _, err := l.engine.RemoveImage(ctx, names[0], true); err != nil {
		t.Fatal(err)
	}

	if err := l.engine.images.CollectGarbage(l.engine.scope(ctx)); err != nil {
		t.Fatal(err)
	}

	if st, err := l.engine.StatFile(ctx, id, "/img/new"); err != nil || st.Size != 1 {
		t.Errorf("what it wrote, while it does not run: %+v, %v", st, err)
	}

	done, err := l.engine.Wait(ctx, id, container.WaitConditionNextExit)
	if err != nil {
		t.Fatal(err)
	}

	if err := l.engine.Start(ctx, id); err != nil {
		t.Fatal(err)
	}

	<-done
	if err := l.engine.Purge(ctx, id, true); err != nil {
		t.Fatal(err)
	}

	if err := l.engine.images.CollectGarbage(l.engine.scope(ctx)); err != nil {
		t.Fatal(err)
	}

	if _, err := l.engine.snapshots.Stat(l.engine.scope(ctx), imageSnapshot(id, 0)); !errdefs.IsNotFound(err) {
		t.Errorf("the files of a container that is gone: %v", err)
	}

	_, _, err = l.engine.Create(ctx, engine.Spec{
		Config: &container.Config{Image: "busybox:test"},
		HostConfig: &container.HostConfig{
			NetworkMode: "none",
			Mounts:      h.Mounts,
		},
	})
	if !errdefs.IsNotFound(err) || !strings.Contains(err.Error(), "No such image: mounted:test") {
		t.Errorf("an image that is not here: %v", err)
	}
}
