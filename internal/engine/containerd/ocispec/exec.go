package ocispec

import (
	"fmt"
	"os"
	"slices"
	"strconv"

	"github.com/containerd/containerd/v2/pkg/cap"
	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/rootfs"
)

// ExecProcess returns the process of an exec in the running container c, whose main process is p.
func ExecProcess(p *specs.Process, c *ledger.Container, r *container.ExecCreateRequest) (_ *specs.Process, err error) {
	if p == nil || p.Capabilities == nil {
		return nil, fmt.Errorf("container %s has no record of how it was started", c.ID[:12])
	}

	p = new(*p)
	p.Terminal = r.Tty
	p.Args = withVariables(c, r.Cmd, r.Env)
	p.ConsoleSize = nil
	p.CommandLine = ""
	if r.Tty && r.ConsoleSize != nil {
		p.ConsoleSize = &specs.Box{Height: r.ConsoleSize[0], Width: r.ConsoleSize[1]}
	}

	if r.WorkingDir != "" {
		p.Cwd = r.WorkingDir
	}

	homeless := slices.Contains(p.Env, FallbackHome)
	if r.User != "" {
		p.User, homeless, err = lookupExecUser(c.State.Pid, r.User, p.User)
		if err != nil {
			return nil, err
		}
	}

	cfg := *c.Config
	cfg.Tty = r.Tty
	cfg.Env = slices.Concat(cfg.Env, r.Env)
	if homeless {
		cfg.Env = slices.Insert(cfg.Env, 0, FallbackHome)
	}
	p.Env = environment(&cfg)

	caps := p.Capabilities.Bounding
	if r.Privileged {
		caps, err = cap.Current()
		if err != nil {
			return nil, err
		}
	}

	p.Capabilities = &specs.LinuxCapabilities{Bounding: caps}
	if p.User.UID == 0 {
		p.Capabilities.Permitted, p.Capabilities.Effective = caps, caps
	}

	return p, nil
}

// CheckExecUser returns InvalidArgument if the running container c does not know the user.
func CheckExecUser(c *ledger.Container, name string) error {
	_, _, err := lookupExecUser(c.State.Pid, name, specs.User{})
	return err
}

// lookupExecUser resolves a user name in the running container whose main process is pid. It keeps the umask of base,
// and reports whether the user lacks a home directory.
func lookupExecUser(pid int, name string, base specs.User) (_ specs.User, homeless bool, _ error) {
	dir, err := os.OpenFile("/proc/"+strconv.Itoa(pid)+"/root", unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return base, false, fmt.Errorf("the container's file system: %w", err)
	}
	root := rootfs.New(dir)
	defer root.Close()

	u, err := root.LookupUser(name)
	if err != nil {
		return base, false, err
	}

	result := specs.User{UID: uint32(u.Uid), GID: uint32(u.Gid), Umask: base.Umask}
	result.AdditionalGids = []uint32{result.GID} // see buildProcess
	for _, g := range u.Sgids {
		result.AdditionalGids = append(result.AdditionalGids, uint32(g))
	}

	return result, u.Home == "", nil
}
