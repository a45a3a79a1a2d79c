package ocispec

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/ledger"
)

// containerInitPath is the path of the init process inside a container, as in Docker.
const containerInitPath = "/sbin/docker-init"

// addInit wraps the container's command in shoal-init if requested. A container that shares a PID namespace already
// has a PID 1 and gets none.
func (b *Builder) addInit(c *ledger.Container, s *specs.Spec) error {
	h := c.HostConfig
	wanted := b.Init
	if h.Init != nil {
		wanted = *h.Init
	}
	if !wanted || !h.PidMode.IsPrivate() {
		return nil
	}

	s.Process.Args = slices.Concat([]string{containerInitPath, "--"}, s.Process.Args)
	return b.mountInit(s, containerInitPath, "--init")
}

// mountInit mounts shoal-init at target. feature names what needs it.
func (b *Builder) mountInit(s *specs.Spec, target, feature string) error {
	st, err := os.Stat(b.InitPath)
	if !filepath.IsAbs(b.InitPath) || err != nil || !st.Mode().IsRegular() || st.Mode()&0o111 == 0 {
		return ledger.Errorf(errdefs.ErrInternal,
			"the init process %q, which %s needs, is not an executable file on this host: "+
				"install shoal-init there or set \"init-path\"",
			b.InitPath, feature)
	}

	// Mount it last, so that a volume at /sbin cannot hide it.
	s.Mounts = append(s.Mounts, specs.Mount{
		Destination: target,
		Type:        "bind",
		Source:      b.InitPath,
		Options:     []string{"bind", "rprivate", "ro"},
	})
	return nil
}
