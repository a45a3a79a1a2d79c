package overlay

import (
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network/netns"
)

// nameInterfaces names the interfaces of new endpoints; all[i] belongs to want[i]. Requested names come first. The
// rest get the network's interface prefix and the lowest free number, such as eth0.
func nameInterfaces(all []*endpoint, want []engine.EndpointRequest) error {
	has := func(name string) bool {
		return slices.ContainsFunc(all, func(ep *endpoint) bool { return ep.Inside == name })
	}

	for i, ep := range all {
		name := want[i].Interface
		if ep.Inside != "" || name == "" {
			continue
		}
		if has(name) {
			return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
				"network %s: the container already has an interface %s", ep.net.Name, name))
		}

		ep.Inside = name
	}

	for _, ep := range all {
		for i := 0; ep.Inside == ""; i++ {
			if name := fmt.Sprintf("%s%d", ep.net.InterfacePrefix(), i); !has(name) {
				ep.Inside = name
			}
		}
	}

	return nil
}

// applySysctls sets the sysctls that the container requested for this interface.
func (ep *endpoint) applySysctls(ns *netns.Namespace) error {
	if len(ep.Sysctls) == 0 {
		return nil
	}

	return ns.Do(func() error {
		for path, value := range ep.Sysctls {
			path = strings.Replace(path, engine.IFNAME, ep.Inside, 1)
			if _, err := setSysctl(path, value); err != nil {
				return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
					"sysctl %s=%s: %s", strings.ReplaceAll(path, "/", "."), value, err))
			}
		}

		return nil
	})
}
