package overlay

import (
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network/netns"
)

// nameInterfaces gives the interfaces of new endpoints the names that are wanted, and the others eth0, eth1 … or what
// their network has instead of eth.
func nameInterfaces(all []*endpoint, want []engine.EndpointRequest) error {
	has := func(name string) bool {
		return slices.ContainsFunc(all, func(p *endpoint) bool { return p.Inside == name })
	}
	for i, p := range all {
		name := want[i].Interface
		if p.Inside != "" || name == "" {
			continue
		}
		if has(name) {
			return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf("network %s: the container already has an interface %s", p.net.Name, name))
		}

		p.Inside = name
	}

	for _, p := range all {
		for i := 0; p.Inside == ""; i++ {
			if name := fmt.Sprintf("%s%d", p.net.Prefix(), i); !has(name) {
				p.Inside = name
			}
		}
	}

	return nil
}

// tune sets what the container wants set for its interface.
func (p *endpoint) tune(inside *netns.Namespace) error {
	if len(p.Sysctls) == 0 {
		return nil
	}

	return inside.Do(func() error {
		for path, value := range p.Sysctls {
			path = strings.Replace(path, engine.IFNAME, p.Inside, 1)
			if _, err := setSysctl(path, value); err != nil {
				return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf("sysctl %s=%s: %s", strings.ReplaceAll(path, "/", "."), value, err))
			}
		}

		return nil
	})
}
