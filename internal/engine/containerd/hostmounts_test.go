package containerd

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	volumetypes "github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/test/mounttest"
	"shoal.dev/shoal/test/need"
)

func TestATaskWaitsForTheMountOfItsFolder(t *testing.T) {
	need.Root(t)
	e, host := &Engine{cfg: Config{Root: t.TempDir()}}, t.TempDir()
	e.volumes = volume.NewInMemory(func(string, string, map[string]string) {})
	must(0, os.Symlink("nas", host+"/link"))

	binding := func(source, task string) *ledger.Container {
		c := &ledger.Container{}
		c.Config = &container.Config{Labels: map[string]string{"com.docker.swarm.task.id": task}}
		c.Mounts = []container.MountPoint{{Type: mount.TypeBind, Source: filepath.Join(host, source)}}
		return c
	}
	sharing := func(source string) *ledger.Container {
		c := binding(source, "t")
		c.Mounts[0].Propagation = mount.PropagationRShared
		return c
	}
	byVolume := binding("volume", "t")
	byVolume.Mounts[0].Type, byVolume.Mounts[0].Name = mount.TypeVolume, "uploads"
	options := map[string]string{"type": "none", "o": "rw,bind", "device": host + "/nas/"}
	must(e.volumes.Create(t.Context(), volumetypes.CreateRequest{Name: "uploads", DriverOpts: options}))

	want := func(t *testing.T, c *ledger.Container, want error) {
		t.Helper()
		if err := e.checkHostMounts(t.Context(), c); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", c.Mounts[0].Source, err, want)
		}
	}

	for name, use := range map[string]func(*testing.T){
		"a start":           func(t *testing.T) { want(t, binding("nas/uploads", "t"), nil) },
		"a start by a link": func(t *testing.T) { want(t, binding("link/uploads", "t"), nil) },
		"a volume":          func(t *testing.T) { want(t, byVolume, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			mounttest.Mount(t, host+"/nas")
			use(t)
		})

		for _, source := range []string{"nas", "nas/uploads", "nas/new/folder", "link/uploads"} {
			want(t, binding(source, "t"), engine.ErrUnmounted)
		}
		want(t, byVolume, engine.ErrUnmounted)
		want(t, sharing("nas/remote"), engine.ErrUnmounted)
		want(t, sharing("nas"), nil) // the task may be the one that mounts it
		want(t, binding("nas2", "t"), nil)
		want(t, binding("nas/uploads", ""), nil)

		t.Run("mounted again", func(t *testing.T) {
			mounttest.Mount(t, host+"/nas")
			want(t, binding("nas/uploads", "t"), nil)
		})

		must(0, os.RemoveAll(e.cfg.Root+"/host-mounts"))
		want(t, binding("nas/uploads", "t"), nil)
	}
}

func TestATaskWaitsForAMountInsideItsFolder(t *testing.T) {
	need.Root(t)
	host := t.TempDir()
	e := &Engine{cfg: Config{Root: t.TempDir()}, fstabPath: host + "/fstab"}
	must(0, os.Symlink("media", host+"/link"))
	must(0, os.WriteFile(e.fstabPath, []byte("nas:/films "+host+"/media/films nfs nofail\n"), 0o600))

	binding := func(source string, isWritable bool, propagation mount.Propagation) *ledger.Container {
		c := &ledger.Container{}
		c.Config = &container.Config{Labels: map[string]string{"com.docker.swarm.task.id": "t"}}
		c.Mounts = []container.MountPoint{{Type: mount.TypeBind, Source: source, Destination: "/x"}}
		c.Mounts[0].RW, c.Mounts[0].Propagation = isWritable, propagation
		return c
	}
	writer, flat := binding(host+"/media", true, ""), binding(host+"/media", true, "")
	options := &mount.BindOptions{NonRecursive: true}
	flat.HostConfig = &container.HostConfig{Mounts: []mount.Mount{{Target: "/x", BindOptions: options}}}

	must(0, e.checkHostMounts(t.Context(), writer)) // the share has never been there
	t.Run("mounted", func(t *testing.T) {
		mounttest.Mount(t, host+"/media/films")
		mounttest.Mount(t, host+"/media/stick")
		must(0, e.checkHostMounts(t.Context(), writer))
	})

	for name, c := range map[string]struct {
		task *ledger.Container
		want error
	}{
		"a writer":              {writer, engine.ErrUnmounted},
		"by a link":             {binding(host+"/link", true, ""), engine.ErrUnmounted},
		"a reader":              {binding(host+"/media", false, ""), engine.ErrUnmounted},
		"a reader that follows": {binding(host+"/media", false, mount.PropagationRSlave), nil},
		"the root":              {binding("/", false, ""), nil},
		"a folder beside it":    {binding(host+"/media/music", true, ""), nil},
		"not recursive":         {flat, nil},
	} {
		if err := e.checkHostMounts(t.Context(), c.task); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}

	t.Run("without the stick", func(t *testing.T) {
		mounttest.Mount(t, host+"/media/films")
		must(0, e.checkHostMounts(t.Context(), writer))
	})

	must(0, os.WriteFile(e.fstabPath, nil, 0o600))
	must(0, e.checkHostMounts(t.Context(), writer))
}
