package agent_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/changedfiles"
)

// connectedEngine has containers that have opened a connection.
type connectedEngine struct{ *fakeEngine }

func (connectedEngine) Contacts(context.Context, string) (engine.Contacts, error) {
	return engine.Contacts{Opened: 1}, nil
}

// newReleaseFixture returns a worker with a volume, to which a rollout has given a new image.
func newReleaseFixture(t *testing.T) (*fixture, *cluster.Task) {
	f, task := newUnroutedFixture(t, "")
	task.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/data"}}

	f.update(func(tx *store.Tx) {
		svc, _ := store.Get[*cluster.Service](tx.Snapshot, "svc")
		svc = svc.Clone().(*cluster.Service)
		svc.Spec.TaskTemplate = task.Spec

		before := svc.Spec
		before.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "old", Mounts: task.Spec.ContainerSpec.Mounts}
		rollout := &cluster.Rollout{Changes: []*cluster.ServiceChange{{ID: "svc", Before: &before}}}
		tx.Write(store.PutSpec(svc))
		tx.Write(store.Create(&cluster.Stack{ID: "shop", Rollout: rollout}))
	})
	return f, task
}

func TestACrashedWorkerReportsThatItHasConnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, task := newReleaseFixture(t)
		f.customEngine = connectedEngine{f.eng}
		f.startAgent()
		f.createTasks(task)
		settle(time.Second)

		f.eng.exit(containerName("a"), container.State{ExitCode: 1})
		f.waitForState("a", swarm.TaskStateFailed)
		if got := f.task("a").Writes(); got == nil || !got.IsFinal || !got.HasConnected {
			t.Errorf("got %+v, want a last report with the connection", got)
		}
	})
}

func TestANewTaskReportsItsFirstConnectionWhileItRuns(t *testing.T) {
	for _, isConnected := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			f, task := newReleaseFixture(t)
			if isConnected {
				f.customEngine = connectedEngine{f.eng}
			}
			f.startAgent()
			f.createTasks(task)

			settle(5 * time.Second)
			if got := f.task("a").Startup.MayHaveConnected; got != isConnected {
				t.Errorf("got MayHaveConnected=%t, want %t", got, isConnected)
			}
		})
	}
}

// mountingEngine has containers with the given mount.
type mountingEngine struct {
	*fakeEngine
	point container.MountPoint
}

func (e mountingEngine) Inspect(ctx context.Context, name string) (*container.InspectResponse, error) {
	info, err := e.fakeEngine.Inspect(ctx, name)
	if err == nil {
		info.Mounts = []container.MountPoint{e.point}
	}
	return info, err
}

func TestAMountedUnixSocketCountsAsAConnection(t *testing.T) {
	dir := t.TempDir()
	for _, folder := range []string{"run/redis", "config"} {
		if err := os.MkdirAll(filepath.Join(dir, folder), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for name, kind := range map[string]uint32{"run/redis/redis.sock": syscall.S_IFSOCK, "config/a": syscall.S_IFREG} {
		if err := syscall.Mknod(filepath.Join(dir, name), kind|0o600, 0); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink("run", filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct {
		name, source, target string
		want                 bool
	}{
		{"the socket", "run/redis/redis.sock", "/redis.sock", true},
		{"its folder", "run/redis", "/sockets", true},
		{"the folder above", "run", "/run", true},
		{"a link to that folder", "link", "/run", true},
		{"a folder without a socket", "config", "/config", false},
		{"a file", "config/a", "/a", false},
		{"the task's own socket in its data", "run/redis", "/data", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, task := newReleaseFixture(t)
			f.customEngine = mountingEngine{f.eng, container.MountPoint{
				Type:        mount.TypeBind,
				Source:      filepath.Join(dir, c.source),
				Destination: c.target,
			}}
			f.sockets.Store("0.0.0.0:9100")
			f.startAgent()
			f.createTasks(task)
			f.waitForState("a", swarm.TaskStateRunning)
			if err := os.WriteFile(filepath.Join(dir, "run/redis/redis.pid"), []byte("1"), 0o600); err != nil {
				t.Fatal(err)
			}

			f.eng.exit(containerName("a"), container.State{ExitCode: 1})
			f.waitForState("a", swarm.TaskStateFailed)
			if got := f.task("a").Writes(); got == nil || got.HasConnected != c.want {
				t.Errorf("with a mount of %s: got %+v, want HasConnected to be %t", c.name, got, c.want)
			}
		})
	}
}

func TestAHostFolderIsScannedLikeAVolume(t *testing.T) {
	for _, c := range []struct {
		name, content         string
		isChanged, isAppended bool
	}{
		{"nothing", "", false, false},
		{"a line more", "starting\nerror\n", true, true},
		{"another line", "upgraded\n", true, false},
	} {
		log := filepath.Join(t.TempDir(), "app.log")
		if err := os.WriteFile(log, []byte("starting\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		awaitNextFileTime(t, filepath.Dir(log))

		synctest.Test(t, func(t *testing.T) {
			f, task := newReleaseFixture(t)
			task.Spec.ContainerSpec.Mounts[0] = mount.Mount{Type: mount.TypeBind, Source: "/srv", Target: "/data"}
			point := container.MountPoint{Type: mount.TypeBind, Source: filepath.Dir(log), Destination: "/data"}
			f.customEngine = mountingEngine{f.eng, point}
			f.startAgent()
			f.createTasks(task)
			f.waitForState("a", swarm.TaskStateRunning)

			if c.isChanged {
				if err := os.WriteFile(log, []byte(c.content), 0); err != nil {
					t.Fatal(err)
				}
			}
			f.eng.exit(containerName("a"), container.State{ExitCode: 1})
			f.waitForState("a", swarm.TaskStateFailed)

			got := f.task("a").Writes()
			if got == nil || (len(got.Volumes) > 0) != c.isChanged || (len(got.Appended) > 0) != c.isAppended {
				t.Errorf("after writing %s: got %+v, want a change: %t, an append: %t", c.name, got, c.isChanged, c.isAppended)
			}
		})
	}
}

// volumeEngine has containers that mount a local volume at /app and /logs.
type volumeEngine struct {
	*fakeEngine
	dir string
}

func (e volumeEngine) Inspect(ctx context.Context, name string) (*container.InspectResponse, error) {
	info, err := e.fakeEngine.Inspect(ctx, name)
	if err == nil {
		info.Mounts = []container.MountPoint{
			{Type: mount.TypeVolume, Name: "data", Destination: "/app"},
			{Type: mount.TypeVolume, Name: "data", Destination: "/logs"},
		}
	}
	return info, err
}

func (e volumeEngine) InspectVolume(context.Context, string) (*volume.Volume, error) {
	return &volume.Volume{Mountpoint: e.dir}, nil
}

func TestOnlyTheMountedPartsOfAVolumeCount(t *testing.T) {
	for _, c := range []struct {
		name, subpath string
		// Each file of written gets other content. passing is made and removed.
		written, passing string
		// want has the changed volumes, those with only appended text, and the files.
		want string
	}{
		{"the record of a fill", "files", "filled.json", "", "[] [] []"},
		{"a log beside that record", "files", "filled.json logs/new", "", "[data] [data] [/logs/new]"},
		{"a file here, and a log there", "files", "files/a logs/new", "", "[data] [] [/app/a /logs/new]"},
		{"a file that is gone again", "files", "", "files/pid", "[data] [data] []"},
		{"a link, which may lead anywhere", "link", "filled.json", "", "[data] [] [data:filled.json]"},
	} {
		dir := t.TempDir()
		write := func(name, content string) {
			name = filepath.Join(dir, name)
			err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(content), 0o600))
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, name := range []string{"filled.json", "files/a", "logs/a"} {
			write(name, "old")
		}
		if err := os.Symlink("files", filepath.Join(dir, "link")); err != nil {
			t.Fatal(err)
		}
		awaitNextFileTime(t, dir)

		synctest.Test(t, func(t *testing.T) {
			f, task := newReleaseFixture(t)
			task.Spec.ContainerSpec.Mounts = nil
			for target, subpath := range map[string]string{"/app": c.subpath, "/logs": "logs"} {
				m := mount.Mount{Type: mount.TypeVolume, Source: "data", Target: target}
				m.VolumeOptions = &mount.VolumeOptions{Subpath: subpath}
				task.Spec.ContainerSpec.Mounts = append(task.Spec.ContainerSpec.Mounts, m)
			}
			f.customEngine = volumeEngine{f.eng, dir}
			f.startAgent()
			f.createTasks(task)
			f.waitForState("a", swarm.TaskStateRunning)

			for _, name := range strings.Fields(c.written) {
				write(name, "new")
			}
			if c.passing != "" {
				write(c.passing, "1")
				if err := os.Remove(filepath.Join(dir, c.passing)); err != nil {
					t.Fatal(err)
				}
			}
			f.eng.exit(containerName("a"), container.State{ExitCode: 1})
			f.waitForState("a", swarm.TaskStateFailed)

			w := f.task("a").Writes()
			if got := fmt.Sprint(w.Volumes, w.Appended, w.Files); got != c.want {
				t.Errorf("with %s: got %s, want %s", c.name, got, c.want)
			}
		})
	}
}

// awaitNextFileTime waits until the coarse clock of the folder's file system has passed the times of its files.
func awaitNextFileTime(t *testing.T, dir string) {
	for {
		mark, err := changedfiles.NewMark(dir)
		if err != nil {
			t.Skip(err)
		}

		changed, err := mark.Find(t.Context(), 1)
		if err != nil {
			t.Fatal(err)
		}
		if len(changed) == 0 {
			return
		}
	}
}
