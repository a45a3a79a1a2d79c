package ocispec

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/ledger"
)

// containerInitPath is where a container finds its first process if it asked for one; Docker's.
const containerInitPath = "/sbin/docker-init"

// addInit puts a first process before the container's command if it is to have one. A container without a PID
// namespace of its own has a first process already.
func (b *Builder) addInit(c *ledger.Container, s *specs.Spec) error {
	h := c.HostConfig
	wanted := b.Init
	if h.Init != nil {
		wanted = *h.Init
	}
	if !wanted || !h.PidMode.IsPrivate() {
		return nil
	}

	st, err := os.Stat(b.InitPath)
	if !filepath.IsAbs(b.InitPath) || err != nil || !st.Mode().IsRegular() || st.Mode()&0o111 == 0 {
		return ledger.Errorf(errdefs.ErrInternal,
			"the init process %q, which --init needs, is not an executable file on this host: "+
				"install shoal-init there or set \"init-path\"",
			b.InitPath)
	}

	s.Process.Args = slices.Concat([]string{containerInitPath, "--"}, s.Process.Args)

	// After all others: a volume at /sbin must not hide it.
	s.Mounts = append(s.Mounts, specs.Mount{
		Destination: containerInitPath,
		Type:        "bind",
		Source:      b.InitPath,
		Options:     []string{"bind", "rprivate", "ro"},
	})
	return nil
}
