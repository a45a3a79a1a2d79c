package containerd

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/cgroups/v3"
	"github.com/containerd/containerd/api/types/runc/options"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine/containerd/crun"
	"shoal.dev/shoal/internal/engine/containerd/ocispec"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/release"
)

// runtimePath returns the executable of the named OCI runtime: an entry of c.Runtimes or one of Docker's names for
// runc. For crun it returns runc, the fallback.
func (c *Config) runtimePath(runtime string) (path string, err error) {
	switch argv := c.Runtimes[runtime]; {
	case len(argv) == 1:
		return argv[0], nil
	case len(argv) > 1:
		return c.wrapperPath(runtime), nil
	case runtime == "", runtime == ocispec.DefaultRuntime, runtime == "io.containerd.runc.v2", runtime == crun.Name:
		return c.Runtime, nil
	}

	return "", ledger.Errorf(errdefs.ErrInvalidArgument, "unknown or invalid runtime name: %s", runtime)
}

// ChooseRuntime makes crun the default where it suits the host, unless c names a default or another program for runc.
func (c *Config) ChooseRuntime() {
	usesRunc := c.Runtime == string(release.Runc) || isCarriedRunc(c.Runtime)
	isOpen := c.DefaultRuntime == "" && usesRunc && c.Runtimes[crun.Name] == nil
	if !isOpen {
		return
	}

	c.crunProblem = crun.CheckAsDefault(FindCrun(c.Runtime), c.SystemdCgroup)
	if c.crunProblem == nil {
		c.DefaultRuntime = crun.Name
	}
}

func isCarriedRunc(path string) bool {
	return filepath.IsAbs(path) && filepath.Base(path) == release.Runc.FileName()
}

// FindCrun returns the crun that goes with a runc: the release's with the release's, and otherwise the name of the
// host's, which may be missing.
func FindCrun(runc string) string {
	if !isCarriedRunc(runc) {
		return crun.Name
	}

	program, _ := release.Crun.FindIn(filepath.Dir(runc))
	return program
}

// linkCrun returns the program that shims run as crun. For shoal-crun, it makes a link named crun: only by that name
// does a shim know to confine the container.
func (c *Config) linkCrun() (string, error) {
	program := FindCrun(c.Runtime)
	if program == crun.Name {
		return program, nil
	}

	link := filepath.Join(c.State, "bin", crun.Name)
	if target, _ := os.Readlink(link); target == program {
		return link, nil
	}

	if err := os.MkdirAll(filepath.Dir(link), 0o700); err != nil {
		return "", err
	}
	if err := os.RemoveAll(link); err != nil {
		return "", err
	}
	return link, os.Symlink(program, link)
}

// prefersCrun reports whether containers with this runtime setting run with crun where they can. An entry "crun" in
// c.Runtimes is a runtime like any other.
func (c *Config) prefersCrun(runtime string) bool {
	return cmp.Or(runtime, c.DefaultRuntime) == crun.Name && c.Runtimes[crun.Name] == nil
}

// runtimeName returns the runtime of a container's latest run, or else that of its first.
func (c *Config) runtimeName(ctr *ledger.Container) string {
	if ctr.State.StartedAt.IsZero() && c.prefersCrun(ctr.HostConfig.Runtime) {
		return crun.Name
	}
	return cmp.Or(ctr.State.Runtime, ctr.HostConfig.Runtime, ocispec.DefaultRuntime)
}

// runtimeOptions tells a shim how to run the OCI runtime at path.
func (c *Config) runtimeOptions(path string) *options.Options {
	return &options.Options{BinaryName: path, Root: filepath.Join(c.State, "runc"), SystemdCgroup: c.SystemdCgroup}
}

// wrapperPath returns the wrapper script of a runtime with arguments. The shim accepts only an executable.
func (c *Config) wrapperPath(runtime string) string { return filepath.Join(c.wrappersDir(), runtime) }

func (c *Config) wrappersDir() string { return filepath.Join(c.State, "rt") }

// checkRuntimes rejects runtimes without a path, names that are not valid file names, and an unknown default.
func (c *Config) checkRuntimes() error {
	for name, argv := range c.Runtimes {
		if len(argv) == 0 || argv[0] == "" {
			return fmt.Errorf("invalid runtime %s: it has no path", name)
		}
		if name == "" || name == "." || name == ".." || strings.ContainsRune(name, '/') {
			return fmt.Errorf("invalid runtime name %q", name)
		}
	}

	if _, err := c.runtimePath(c.DefaultRuntime); err != nil {
		return fmt.Errorf("specified default runtime '%s' does not exist", c.DefaultRuntime)
	}
	if c.prefersCrun("") {
		if err := crun.Check(FindCrun(c.Runtime), c.SystemdCgroup); err != nil {
			return fmt.Errorf("default-runtime: %w", err)
		}
	}

	return nil
}

// writeWrappers recreates the wrapper scripts of all runtimes with arguments.
func (c *Config) writeWrappers() error {
	dir := c.wrappersDir()
	if err := os.RemoveAll(dir); err != nil {
		return err
	}

	for name, argv := range c.Runtimes {
		if len(argv) < 2 {
			continue
		}
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}

		line := "exec"
		for _, a := range argv {
			line += " '" + strings.ReplaceAll(a, "'", `'\''`) + "'"
		}

		if err := os.WriteFile(c.wrapperPath(name), []byte("#!/bin/sh\n"+line+` "$@"`+"\n"), 0o700); err != nil {
			return err
		}
	}

	return nil
}

// applyDefaults fills the unset fields of h with the daemon's defaults.
func (c *Config) applyDefaults(h *container.HostConfig) {
	// crun is not written down as a default, so that the container still starts without it.
	if h.Runtime == "" && !c.prefersCrun("") {
		h.Runtime = cmp.Or(c.DefaultRuntime, ocispec.DefaultRuntime)
	}

	d := c.Defaults
	if d == nil {
		return
	}

	if h.ShmSize == 0 {
		h.ShmSize = d.ShmSize
	}

	if h.CgroupnsMode == "" && (!h.Privileged || cgroups.Mode() == cgroups.Unified) {
		h.CgroupnsMode = d.CgroupnsMode
	}

	if !h.NetworkMode.IsContainer() {
		if len(h.DNS) == 0 {
			h.DNS = d.DNS
		}

		if len(h.DNSSearch) == 0 {
			h.DNSSearch = d.DNSSearch
		}

		if len(h.DNSOptions) == 0 {
			h.DNSOptions = d.DNSOptions
		}
	}

	h.Ulimits = slices.Clone(h.Ulimits)
	for _, u := range d.Ulimits {
		sameName := func(own *container.Ulimit) bool { return own != nil && own.Name == u.Name }
		if !slices.ContainsFunc(h.Ulimits, sameName) {
			h.Ulimits = append(h.Ulimits, u)
		}
	}

	h.SecurityOpt = slices.Clone(h.SecurityOpt)
	for _, o := range d.SecurityOpt {
		key := securityOptName(o)
		if key == "seccomp" && h.Privileged { // a privileged container has no profile
			continue
		}

		if !slices.ContainsFunc(h.SecurityOpt, func(own string) bool { return securityOptName(own) == key }) {
			h.SecurityOpt = append(h.SecurityOpt, o)
		}
	}
}

// securityOptName returns the part of a security option before "=" or the legacy ":".
func securityOptName(o string) string {
	if i := strings.IndexAny(o, "=:"); i >= 0 {
		return o[:i]
	}
	return o
}
