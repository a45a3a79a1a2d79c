package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	taskapi "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/containerd/api/types/runc/options"
	tasktypes "github.com/containerd/containerd/api/types/task"
	shimrunc "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/runc"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/containerd/log"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/containerd/crun"
	"shoal.dev/shoal/internal/engine/containerd/shimdata"
)

// defaultRuntimeRoot is containerd's.
const defaultRuntimeRoot = "/run/containerd/runc"

// create mounts the root filesystem and creates the main process. After an error, the daemon must have the runtime
// forget the container; nothing else is left.
func (c *container) create(ctx context.Context, l *launcher, r *taskapi.CreateTaskRequest) (err error) {
	var ours bool
	c.target, ours, err = shimdata.ParseTarget(r.Stdout)
	if err != nil || !ours {
		return fmt.Errorf("%w: output %q: %w", errdefs.ErrInvalidArgument, r.Stdout, cmp.Or(err, errors.ErrUnsupported))
	}

	c.runtime, err = newOCIRuntime(ctx, l, r)
	if err != nil {
		return err
	}

	s, err := openStreams(r.Terminal, c.target.Stdin, false)
	if err != nil {
		return err
	}

	c.main.streams = s
	defer func() {
		if err != nil {
			c.release()
			_ = unmountRootfs(r.Bundle) // or else the daemon does
		}
	}()

	if c.target.Log != "" {
		c.log, err = shimdata.OpenLog(c.target)
		if err != nil {
			return fmt.Errorf("log of container %s: %w", c.id, err)
		}
	}

	if err := mountRootfs(r.Bundle, mount.FromProto(r.Rootfs)); err != nil {
		return fmt.Errorf("failed to mount rootfs component: %w", err)
	}

	return c.createProcess(ctx)
}

func (c *container) createProcess(ctx context.Context) error {
	var spec containerSpec
	if err := readJSON(filepath.Join(c.runtime.bundle, "config.json"), &spec); err != nil {
		return err
	}

	if c.runtime.isCrun() {
		if err := crun.CheckMountPoints(filepath.Join(c.runtime.bundle, "rootfs"), spec.Mounts); err != nil {
			return verbError("create", err)
		}
	}

	child, err := c.runtime.create(ctx, c.main.streams)
	if err != nil {
		return verbError("create", err)
	}
	if err := c.supervise(child, &spec); err != nil {
		child.kill()
		return err
	}

	return nil
}

// supervise takes charge of the main process, which has not run anything of the image yet.
func (c *container) supervise(child *child, spec *containerSpec) (err error) {
	if c.runtime.isCrun() {
		if err := confineLikeRunc(child.pid, spec); err != nil {
			return verbError("create", err)
		}
	}

	s := c.main.streams
	c.attach, err = startAttachServer(c.target.Attach, s.input)
	if err != nil {
		return fmt.Errorf("streams of container %s: %w", c.id, err)
	}

	if err := enableControllers(child.pid); err != nil {
		log.L.WithError(err).Errorf("cannot enable the cgroup controllers of container %s", c.id)
	}

	c.main.child, c.main.input = child, s.input
	c.status = tasktypes.Status_CREATED
	c.sharesPIDs = spec.sharesPIDs()
	c.oom = watchOOM(oomCounterPath(child.pid))
	c.freezer = newFreezer(findOwnCgroup(child.pid, "freezer"), shimdata.Uptime)
	s.copyOutputs(c.copyOutput)
	return nil
}

// containerSpec holds the parts of an OCI spec that the shim uses.
type containerSpec struct {
	Process struct{ OOMScoreAdj *int }
	Mounts  []specs.Mount
	Linux   struct {
		Namespaces    []specs.LinuxNamespace
		ReadonlyPaths []string
	}
}

func (s *containerSpec) sharesPIDs() bool {
	return !slices.Contains(s.Linux.Namespaces, specs.LinuxNamespace{Type: specs.PIDNamespace})
}

// newOCIRuntime returns the runtime that r asks for. It notes it in the bundle, for a cleanup without the shim.
func newOCIRuntime(ctx context.Context, l *launcher, r *taskapi.CreateTaskRequest) (*ociRuntime, error) {
	namespace, err := namespaces.NamespaceRequired(ctx)
	if err != nil {
		return nil, err
	}

	var opts options.Options
	if r.Options.GetValue() != nil {
		if err := typeurl.UnmarshalTo(r.Options, &opts); err != nil {
			return nil, err
		}
	}

	if err := shimrunc.WriteOptions(r.Bundle, &opts); err != nil {
		return nil, err
	}
	if err := shimrunc.WriteRuntime(r.Bundle, opts.BinaryName); err != nil {
		return nil, err
	}

	return &ociRuntime{
		launcher: l,
		program:  cmp.Or(opts.BinaryName, "runc"),
		root:     filepath.Join(cmp.Or(opts.Root, defaultRuntimeRoot), namespace),
		systemd:  opts.SystemdCgroup,
		id:       r.ID,
		bundle:   r.Bundle,
	}, nil
}

func mountRootfs(bundle string, mounts []mount.Mount) error {
	rootfs := filepath.Join(bundle, "rootfs")
	if err := os.Mkdir(rootfs, 0o711); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return mount.All(mounts, rootfs)
}

// unmountRootfs parses the host's mount table, which grows with every container, only if it has to.
func unmountRootfs(bundle string) error {
	rootfs := filepath.Join(bundle, "rootfs")
	if unix.Unmount(rootfs, unix.UMOUNT_NOFOLLOW) == nil && unix.Rmdir(rootfs) == nil {
		return nil
	}
	return mount.UnmountRecursive(rootfs, 0)
}
