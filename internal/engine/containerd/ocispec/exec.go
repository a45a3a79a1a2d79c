package ocispec

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/pkg/cap"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/sys/user"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/rootfs"
)

// maxUserDBSize limits how many bytes of a container's passwd and group files are read.
const maxUserDBSize = 4 << 20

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
	passwd, err := readContainerFile(pid, "etc/passwd")
	if err != nil {
		return base, false, err
	}

	group, err := readContainerFile(pid, "etc/group")
	if err != nil {
		return base, false, err
	}

	u, err := user.GetExecUser(name, &user.ExecUser{}, strings.NewReader(passwd), strings.NewReader(group))
	if err != nil {
		return base, false, ledger.Errorf(errdefs.ErrInvalidArgument, "%s", err) // "unable to find user …"
	}

	result := specs.User{UID: uint32(u.Uid), GID: uint32(u.Gid), Umask: base.Umask}
	result.AdditionalGids = []uint32{result.GID} // see buildProcess
	for _, g := range u.Sgids {
		result.AdditionalGids = append(result.AdditionalGids, uint32(g))
	}

	return result, u.Home == "", nil
}

// readContainerFile reads a file below the root of process pid. Symlinks cannot escape that root. A missing file
// reads as empty.
func readContainerFile(pid int, name string) (string, error) {
	root, err := unix.Open("/proc/"+strconv.Itoa(pid)+"/root", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return "", fmt.Errorf("the container's file system: %w", err)
	}
	defer unix.Close(root)

	fd, err := rootfs.OpenConfined(root, name, &unix.OpenHow{
		Flags:   unix.O_RDONLY | unix.O_CLOEXEC | unix.O_NONBLOCK | unix.O_NOCTTY,
		Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS,
	})
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("/%s in the container: %w", name, err)
	}

	f := os.NewFile(uintptr(fd), name)
	defer f.Close()

	if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() {
		return "", ledger.Errorf(errdefs.ErrInvalidArgument, "/%s in the container is not a regular file", name)
	}

	b, err := io.ReadAll(io.LimitReader(f, maxUserDBSize))
	return string(b), err
}
