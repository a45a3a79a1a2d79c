package containerd

import (
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"shoal.dev/shoal/internal/engine"
)

// An image mount shows the image or a subpath of it. Its writable copy survives the image's removal, garbage
// collection and a restart, and is deleted with the container.
func TestMountedImages(t *testing.T) {
	fx := sharedFixture(t)
	ctx := t.Context()
	names, err := fx.engine.Load(ctx, dockerArchive("mounted:test", volumeImage(t)))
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

	h := container.HostConfig{
		Mounts: []mount.Mount{
			image("/img", "", false), image("/part", "data", true), image("/file", "etc/mark", true),
			// A read-only image lacks these mount points.
			image("/etc/all", "", true), image("/etc/all/new/file", "etc/mark", true),
			{Type: mount.TypeTmpfs, Target: "/etc/all/new/dir"},
		},
	}
	id, out, code := fx.runShell(t, "busybox:test",
		"ls /img/data /part; cat /file; touch /part/x; ls /img/new; echo > /img/new", &h)
	if code != 0 || strings.Count(out, "f\nl\n") != 2 || !strings.Contains(out, "volumes") ||
		!strings.Contains(out, "/part/x: Read-only file system") || !strings.Contains(out, "/img/new: No such file") {
		t.Errorf("exit code %d, output:\n%s", code, out)
	}

	if _, err := fx.engine.RemoveImage(ctx, names[0], false); !errdefs.IsConflict(err) {
		t.Errorf("removing a mounted image: got %v, want a conflict", err)
	}

	if _, err := fx.engine.RemoveImage(ctx, must(fx.engine.InspectImage(ctx, names[0], nil)).ID, true); err != nil {
		t.Fatal(err)
	}

	if err := fx.engine.images.CollectGarbage(fx.engine.withNamespace(ctx)); err != nil {
		t.Fatal(err)
	}

	if st, err := fx.engine.StatFile(ctx, id, "/img/new"); err != nil || st.Size != 1 {
		t.Errorf("stat of a file written to the image mount, after the exit: %+v, %v", st, err)
	}

	done, err := fx.engine.Wait(ctx, id, container.WaitConditionNextExit)
	if err != nil {
		t.Fatal(err)
	}

	if err := fx.engine.Start(ctx, id); err != nil {
		t.Fatal(err)
	}

	<-done
	if err := fx.engine.Purge(ctx, id, true); err != nil {
		t.Fatal(err)
	}

	if err := fx.engine.images.CollectGarbage(fx.engine.withNamespace(ctx)); err != nil {
		t.Fatal(err)
	}

	if _, err := fx.engine.snapshots.Stat(fx.engine.withNamespace(ctx), imageSnapshotKey(id, 0)); !errdefs.IsNotFound(err) {
		t.Errorf("the files of a container that is gone: %v", err)
	}

	_, _, err = fx.engine.Create(ctx, engine.Spec{
		Config:     &container.Config{Image: "busybox:test"},
		HostConfig: &container.HostConfig{NetworkMode: "none", Mounts: h.Mounts},
	})
	if !errdefs.IsNotFound(err) || !strings.Contains(err.Error(), "No such image: mounted:test") {
		t.Errorf("missing image: %v", err)
	}
}

// Moved files include those in a writable image mount, and outlast the container that wrote them.
func TestMountedImagesMoveWithTheFiles(t *testing.T) {
	fx := sharedFixture(t)
	ctx := t.Context()
	h := container.HostConfig{Mounts: []mount.Mount{{Type: mount.TypeImage, Source: "busybox:test", Target: "/img"}}}
	old, _, _ := fx.runShell(t, "busybox:test", "echo >/new; echo >/img/new", &h)

	config := container.Config{Image: "busybox:test", Cmd: []string{"true"}}
	id, _, err := fx.engine.Create(ctx, engine.Spec{Config: &config, HostConfig: &h})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = fx.engine.Remove(ctx, id, true) }()

	if err := fx.engine.MoveFiles(ctx, old, id, engine.MoveOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := fx.engine.Remove(ctx, old, false); err != nil {
		t.Fatal(err)
	}
	if err := fx.engine.images.CollectGarbage(fx.engine.withNamespace(ctx)); err != nil {
		t.Fatal(err)
	}

	for _, path := range []string{"/new", "/img/new"} {
		if stat, err := fx.engine.StatFile(ctx, id, path); err != nil || stat.Size != 1 {
			t.Errorf("%s: got %+v, %v; want a file of one byte", path, stat, err)
		}
	}
}

func TestHasOwnFiles(t *testing.T) {
	fx, began := sharedFixture(t), time.Now()
	id, _, _ := fx.runShell(t, "busybox:test", "echo 1 >/pid", &container.HostConfig{})

	for readyAt, want := range map[time.Time]bool{began.Add(-time.Second): true, time.Now(): false} {
		if got, err := fx.engine.HasOwnFiles(t.Context(), id, readyAt); got != want || err != nil {
			t.Errorf("ready %s after the creation: got %t, %v; want %t", readyAt.Sub(began), got, err, want)
		}
	}
}
