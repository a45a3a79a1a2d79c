package carry

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/durable"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// engine is the volumes of one side, as directories.
type engine struct {
	client.APIClient
	side    fleet.Side
	root    string
	volumes map[string]volume.Volume
	running []container.Summary
	// step is called before and after each change.
	step func()
}

func (e *engine) dir(name string) string {
	return filepath.Join(volumesDir(e.side, e.root), name, "_data")
}

func (*engine) Info(context.Context, client.InfoOptions) (r client.SystemInfoResult, _ error) {
	return r, nil
}

func (e *engine) ContainerList(context.Context, client.ContainerListOptions) (client.ContainerListResult, error) {
	return client.ContainerListResult{Items: e.running}, nil
}

func (e *engine) VolumeInspect(
	_ context.Context, name string, _ client.VolumeInspectOptions,
) (r client.VolumeInspectResult, _ error) {
	if r.Volume = e.volumes[name]; r.Volume.Name == "" {
		return r, errdefs.ErrNotFound
	}

	return r, nil
}

func (e *engine) VolumeCreate(_ context.Context, o client.VolumeCreateOptions) (client.VolumeCreateResult, error) {
	e.step()
	defer e.step()

	v := volume.Volume{Name: o.Name, Driver: o.Driver, Labels: o.Labels, Options: o.DriverOpts}
	v.Mountpoint = e.dir(o.Name)
	e.volumes[o.Name] = v
	return client.VolumeCreateResult{Volume: v}, os.MkdirAll(v.Mountpoint, 0o755)
}

func (e *engine) VolumeRemove(
	_ context.Context, name string, _ client.VolumeRemoveOptions,
) (r client.VolumeRemoveResult, _ error) {
	e.step()
	defer e.step()

	delete(e.volumes, name)
	return r, os.RemoveAll(filepath.Dir(e.dir(name)))
}

// machine is a node whose Docker has the volume "data".
type machine struct {
	t             *testing.T
	docker, shoal *engine
	host          *host
	volume        Volume
	// stepsLeft, unless it is 0, counts down to a kill.
	stepsLeft int
}

// newMemoryDir returns a directory whose syncs do not wait for other programs' writes, if the machine has one.
func newMemoryDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "carry")
	if err != nil {
		return t.TempDir()
	}

	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func newMachine(t *testing.T, dir string) *machine {
	m := &machine{t: t, volume: Volume{Name: "data"}}
	newEngine := func(side fleet.Side) *engine {
		root := filepath.Join(dir, string(side))
		must(t, os.MkdirAll(volumesDir(side, root), 0o700))
		return &engine{side: side, root: root, volumes: map[string]volume.Volume{}, step: m.step}
	}

	m.docker, m.shoal = newEngine(fleet.Docker), newEngine(fleet.Shoal)
	m.restart()
	t.Cleanup(m.restart)

	m.create(m.docker, "data", nil)
	data := m.docker.dir("data")
	m.write(m.docker, "dir/file", "old")
	m.write(m.docker, "gone", "old")
	m.write(m.docker, "sparse", "head")
	must(t, os.Truncate(data+"/sparse", 1<<20), os.Link(data+"/dir/file", data+"/hard"),
		os.Symlink("/etc", data+"/link"), unix.Mkfifo(data+"/pipe", 0o640), os.Chmod(data, 0o750|fs.ModeSetgid))

	// These need root, and a file system that has them.
	_ = os.Lchown(data, 999, 998)
	_ = unix.Setxattr(data+"/hard", "user.note", []byte("kept"), 0)
	return m
}

// restart replaces the node's container.
func (m *machine) restart() {
	if m.host != nil {
		for _, t := range m.host.twins {
			t.dropReceiver()
		}
	}

	m.host = newHost(m.docker, m.shoal)
}

func (m *machine) create(e *engine, name string, options map[string]string) {
	_, err := e.VolumeCreate(m.t.Context(), client.VolumeCreateOptions{
		Name:       name,
		Driver:     localDriver,
		Labels:     map[string]string{"of": "shop"},
		DriverOpts: options,
	})
	must(m.t, err)
}

func (m *machine) prune(e *engine) {
	_, err := e.VolumeRemove(m.t.Context(), "data", client.VolumeRemoveOptions{})
	must(m.t, err)
}

// write writes a file of the volume, and sees to it that the file system's coarse clock shows that as a new change.
func (m *machine) write(e *engine, name, content string) {
	m.t.Helper()
	path, began := filepath.Join(e.dir("data"), name), time.Now()
	for st := (unix.Stat_t{}); !time.Unix(st.Ctim.Unix()).After(began); {
		must(m.t, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o644))
		must(m.t, unix.Stat(path, &st))
	}
}

type operation func(*twins, context.Context, volumeOrder) error

func (m *machine) try(op operation, to fleet.Side) error {
	_, err := m.host.withTwins(op)(m.t.Context(), volumeOrder{Volume: m.volume, To: to, ShoalRoot: m.shoal.root})
	return err
}

func (m *machine) do(op operation, to fleet.Side) {
	m.t.Helper()
	must(m.t, m.try(op, to))
}

func (m *machine) checkFails(op operation, to fleet.Side, words string) {
	m.t.Helper()
	if err := m.try(op, to); err == nil || !strings.Contains(err.Error(), words) {
		m.t.Fatalf("got the error %v, want one with %q", err, words)
	}
}

var errKilled = errors.New("killed")

func (m *machine) step() {
	if m.stepsLeft > 0 {
		if m.stepsLeft--; m.stepsLeft == 0 {
			panic(errKilled)
		}
	}
}

// kill ends an operation at its nth sync or call of an engine, and reports whether it had that many.
func (m *machine) kill(n int, op operation, to fleet.Side) (wasKilled bool) {
	m.stepsLeft = n
	defer durable.Observe(func(path string, _ bool) {
		if !strings.Contains(path, "indexes") { // another goroutine writes those
			m.step()
		}
	})()
	defer func() {
		cause := recover()
		if wasKilled = cause == errKilled; cause != nil && !wasKilled {
			panic(cause)
		}

		m.stepsLeft = 0
		m.restart()
	}()

	m.do(op, to)
	return false
}

// describe returns all that a copy has to keep of a volume, or "" if it has no files.
func describe(t *testing.T, e *engine, name string) string {
	t.Helper()
	root := e.dir(name)
	if entries, _ := os.ReadDir(root); len(entries) == 0 {
		return ""
	}

	var all strings.Builder
	must(t, filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}

		st := info.Sys().(*syscall.Stat_t)
		target, _ := os.Readlink(path)
		fmt.Fprintln(&all, strings.TrimPrefix(path, root), info.Mode(), st.Uid, st.Gid, info.ModTime(), target)
		if info.Mode().IsRegular() {
			content, _ := os.ReadFile(path)
			note := make([]byte, 4)
			_, _ = unix.Getxattr(path, "user.note", note)
			isSparse := st.Blocks*512 < st.Size
			fmt.Fprintf(&all, "\t%.4x %d links %q sparse=%v\n", sha256.Sum256(content), st.Nlink, note, isSparse)
		}

		return nil
	}))
	return all.String()
}

// checkHas fails unless the volume is in one of the states.
func (m *machine) checkHas(e *engine, name string, states ...string) {
	m.t.Helper()
	if got := describe(m.t, e, name); !slices.Contains(states, got) {
		m.t.Fatalf("%s holds\n%s\nwant\n%s", e.dir(name), got, strings.Join(states, "\nor\n"))
	}
}

func (m *machine) checkVolumes(e *engine, want ...string) {
	m.t.Helper()
	if got := slices.Sorted(maps.Keys(e.volumes)); !slices.Equal(got, want) {
		m.t.Fatalf("%s has the volumes %q, want %q", e.root, got, want)
	}
}

// takeOver brings the volume to Shoal and changes it there, with passes back in between. It returns both states.
func (m *machine) takeOver() (old, changed string) {
	old = describe(m.t, m.docker, "data")
	m.do((*twins).finish, fleet.Shoal)

	m.write(m.shoal, "dir/file", "new")
	must(m.t, os.Remove(m.shoal.dir("data")+"/gone"))
	m.do((*twins).pass, fleet.Docker)
	m.write(m.shoal, "added", "new")
	return old, describe(m.t, m.shoal, "data")
}
