package shims

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	shimrunc "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/runc"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/go-runc"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

// These names and the format of the bootstrap file are containerd's.
const (
	bootstrapFile = "bootstrap.json"
	logFile       = "log" // a FIFO in the shim's working directory
	socketScheme  = "unix://"
)

// bootstrap tells the next daemon how to reach a task's shim.
type bootstrap struct {
	Version  int    `json:"version"` // of the task API
	Address  string `json:"address"`
	Protocol string `json:"protocol"`
}

// BundlesDir returns the directory that has an entry for each task, named by its container's ID.
func (c *Config) BundlesDir() string {
	return filepath.Join(c.State, "containerd", "io.containerd.runtime.v2.task", c.Namespace)
}

// socketsDir returns the directory of the sockets, in which all shims run.
func (c *Config) socketsDir() string { return filepath.Join(c.State, "s") }

func (c *Config) logPath() string { return filepath.Join(c.socketsDir(), logFile) }

func (c *Config) bundle(id string) bundle {
	return bundle{id: id, dir: filepath.Join(c.BundlesDir(), id), socket: filepath.Join(c.socketsDir(), id)}
}

// bundle locates the files of a task. They do not outlive a reboot, so they are not synced.
type bundle struct {
	id  string
	dir string
	// socket is a hard link to the shim's socket, so removing it does not cut off the shim's other tasks.
	socket string
}

func (b bundle) path(name string) string { return filepath.Join(b.dir, name) }

func (b bundle) rootfs() string { return b.path("rootfs") }

// write creates the bundle, in place of any old one.
func (b bundle) write(spec *specs.Spec, shimProgram, shimSocket string) error {
	if err := b.remove(); err != nil {
		return err
	}
	if err := os.Mkdir(b.dir, 0o700); err != nil {
		return err
	}

	return errors.Join(
		os.Link(shimSocket, b.socket),
		os.WriteFile(b.path("shim-binary-path"), []byte(shimProgram), 0o600),
		writeJSON(b.path("config.json"), spec),
		writeJSON(b.path(bootstrapFile), bootstrap{Version: 3, Address: socketScheme + b.socket, Protocol: "ttrpc"}),
	)
}

// loadSocketPath takes the socket's path from the bootstrap file, if that is intact. containerd chooses other paths.
func (b *bundle) loadSocketPath() {
	var boot bootstrap
	data, err := os.ReadFile(b.path(bootstrapFile))
	if err == nil && json.Unmarshal(data, &boot) == nil && boot.Address != "" {
		b.socket = strings.TrimPrefix(boot.Address, socketScheme)
	}
}

// readPid returns the PID of the task's main process, or 0 if there never was one.
func (b bundle) readPid() int {
	pid, _ := runc.ReadPidFile(b.path("init.pid"))
	return max(pid, 0)
}

// readExit returns the exit that a dead shim of containerd's kind has left in the bundle, or else that of a process
// that is killed now.
func (b bundle) readExit() shimdata.Exit {
	if exit, err := shimrunc.ReadExitStatus(b.dir); err == nil {
		return shimdata.Exit{Pid: exit.Pid, Code: exit.Status, At: exit.Timestamp}
	}
	return shimdata.Exit{Pid: b.readPid(), Code: 128 + int(syscall.SIGKILL), At: time.Now()}
}

// deleteContainer makes the OCI runtime that created the container kill and forget it.
func (b bundle) deleteContainer(ctx context.Context, namespace string) error {
	opts, err := shimrunc.ReadOptions(b.dir)
	if opts == nil { // the shim saves them before it runs the runtime
		return err
	}

	runtime := runc.Runc{
		Command:       opts.BinaryName,
		Root:          filepath.Join(opts.Root, namespace),
		SystemdCgroup: opts.SystemdCgroup,
	}
	return runtime.Delete(ctx, b.id, &runc.DeleteOpts{Force: true})
}

// remove unmounts the root filesystem and removes the bundle, if it exists.
func (b bundle) remove() error {
	// A mount point cannot be removed, so RemoveAll below never reaches the container's files.
	if removeIfExists(b.rootfs()) != nil {
		if err := mount.UnmountRecursive(b.rootfs(), 0); err != nil {
			return err
		}
		if err := removeIfExists(b.rootfs()); err != nil {
			return err
		}
	}

	if work, err := os.Readlink(b.path("work")); err == nil {
		_ = os.Remove(work) // an empty directory that containerd creates on disk
	}

	return errors.Join(removeIfExists(b.socket), os.RemoveAll(b.dir))
}

func writeJSON(path string, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o600)
}

func removeIfExists(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
