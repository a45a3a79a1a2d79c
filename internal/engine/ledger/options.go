package ledger

import (
	"net/netip"
	"runtime"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/pkg/cap"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
)

// CheckOptions rejects malformed or conflicting settings, as Docker does. The checks are independent of the host. c
// is the user's config before it is merged with the image's.
func CheckOptions(c *container.Config, h *container.HostConfig) error {
	invalid := func(format string, args ...any) error {
		return Errorf(errdefs.ErrInvalidArgument, format, args...)
	}

	if err := checkJoinedNetwork(c, h); err != nil {
		return err
	}

	if err := checkNoNullLimits(&h.Resources); err != nil {
		return err
	}

	if err := checkListSizes(c, h); err != nil {
		return err
	}

	const maxHostnameLen = 64 // the kernel's HOST_NAME_MAX
	switch {
	case h.UTSMode.IsHost() && c.Hostname != "":
		return invalid("conflicting options: hostname and the UTS mode")
	case h.NetworkMode.IsHost() && len(h.Links) > 0:
		return invalid("conflicting options: host type networking can't be used with links. " +
			"This would result in undefined behavior")
	case len(c.Hostname) > maxHostnameLen:
		return invalid("hostname %q is too long (maximum %d bytes)", c.Hostname, maxHostnameLen)
	case !h.IpcMode.Valid():
		return invalid("invalid IPC mode: %v", h.IpcMode)
	case !h.PidMode.Valid():
		return invalid("invalid PID mode: %v", h.PidMode)
	case !h.UTSMode.Valid():
		return invalid("invalid UTS mode: %v", h.UTSMode)
	case !h.CgroupnsMode.Valid():
		return invalid("invalid cgroup namespace mode: %v", h.CgroupnsMode)
	case !h.UsernsMode.Valid():
		return invalid("invalid user namespace mode: %v", h.UsernsMode)
	case !h.Isolation.IsValid():
		return invalid("invalid isolation (%s): %s only supports 'default'", h.Isolation, runtime.GOOS)
	case h.IOMaximumBandwidth != 0:
		return invalid("invalid option: QoS maximum bandwidth configuration is not supported on %s", runtime.GOOS)
	case h.IOMaximumIOps != 0:
		return invalid("invalid option: QoS maximum IOPs configuration is not supported on %s", runtime.GOOS)
	case h.CPUShares < 0:
		return invalid("invalid CPU shares (%d): value must be a positive integer", h.CPUShares)
	case h.OomScoreAdj < -1000 || h.OomScoreAdj > 1000:
		return invalid("Invalid value %d, range for oom score adj is [-1000, 1000]", h.OomScoreAdj)
	case h.ShmSize < 0:
		return invalid("SHM size can not be less than 0")
	case len(h.StorageOpt) > 0:
		return invalid("--storage-opt is supported only for overlay over xfs with 'pquota' mount option")
	}

	for k := range h.Annotations {
		if k == "" {
			return invalid("invalid Annotations: the empty string is not permitted as an annotation key")
		}
	}

	for _, e := range h.ExtraHosts {
		if err := checkExtraHost(e); err != nil {
			return err
		}
	}

	if err := container.ValidateRestartPolicy(h.RestartPolicy); err != nil {
		return invalid("%s", err)
	}
	if h.AutoRemove && !h.RestartPolicy.IsNone() {
		return invalid("can't create 'AutoRemove' container with restart policy")
	}

	return nil
}

// checkListSizes limits the lists whose entries take the runtime long when it starts a container.
func checkListSizes(c *container.Config, h *container.HostConfig) error {
	for _, list := range []struct {
		what         string
		count, limit int
	}{
		{"environment variables", len(c.Env), 100_000},
		{"mounts", len(h.Mounts) + len(h.Binds) + len(h.Tmpfs) + len(c.Volumes), 20_000},
		{"groups", len(h.GroupAdd), 10_000},
	} {
		if list.count > list.limit {
			return Errorf(errdefs.ErrInvalidArgument, "%d %s are too many: the maximum is %d",
				list.count, list.what, list.limit)
		}
	}

	return nil
}

// ParseCapability returns "ALL" or the kernel's spelling of a capability's name.
func ParseCapability(name string) (string, error) {
	name = strings.ToUpper(name)
	if name == "ALL" {
		return name, nil
	}

	name = "CAP_" + strings.TrimPrefix(name, "CAP_")
	if !slices.Contains(cap.Known(), name) {
		return "", Errorf(errdefs.ErrInvalidArgument, "unknown capability: %q", name)
	}

	return name, nil
}

// checkJoinedNetwork rejects options that conflict with joining another container's network namespace.
func checkJoinedNetwork(c *container.Config, h *container.HostConfig) error {
	if h.NetworkMode != "container" && !h.NetworkMode.IsContainer() {
		return nil
	}

	for _, rule := range []struct {
		invalid bool
		message string
	}{
		{h.NetworkMode.ConnectedContainer() == "",
			"invalid network mode: invalid container format container:<name|id>"},
		{c.Hostname != "", "conflicting options: hostname and the network mode"},
		{len(h.Links) > 0, "conflicting options: container type network can't be used with links. " +
			"This would result in undefined behavior"},
		{len(h.DNS) > 0, "conflicting options: dns and the network mode"},
		{len(h.ExtraHosts) > 0, "conflicting options: custom host-to-IP mapping and the network mode"},
		{len(h.PortBindings) > 0 || h.PublishAllPorts,
			"conflicting options: port publishing and the container type network mode"},
		{len(c.ExposedPorts) > 0, "conflicting options: port exposing and the container type network mode"},
	} {
		if rule.invalid {
			return Errorf(errdefs.ErrInvalidArgument, "%s", rule.message)
		}
	}

	return nil
}

// HostGatewayName stands for the host's address in an --add-host value.
const HostGatewayName = "host-gateway"

// HostGateways returns the configured addresses of the host, or else its IPv4 address on the default bridge network if
// it has one.
func HostGateways(configured []netip.Addr, networks engine.LocalNetworks) []netip.Addr {
	if len(configured) > 0 {
		return configured
	}

	bridge, err := networks.FindNetwork(network.NetworkBridge)
	if err != nil {
		return nil
	}

	for _, subnet := range bridge.IPAM.Config {
		if subnet.Gateway.Is4() {
			return []netip.Addr{subnet.Gateway}
		}
	}

	return nil
}

// checkExtraHost validates an --add-host value of the form NAME:ADDRESS.
func checkExtraHost(e string) error {
	name, ip, ok := strings.Cut(e, ":")
	if !ok || name == "" {
		return Errorf(errdefs.ErrInvalidArgument, "bad format for add-host: %q", e)
	}
	if ip == HostGatewayName {
		return nil
	}

	if len(ip) > 2 && ip[0] == '[' && ip[len(ip)-1] == ']' {
		ip = ip[1 : len(ip)-1]
	}

	if _, err := netip.ParseAddr(ip); err != nil {
		return Errorf(errdefs.ErrInvalidArgument, "invalid IP address in add-host: %q", ip)
	}

	return nil
}

// checkNoNullLimits rejects a JSON null in the lists of limits.
func checkNoNullLimits(r *container.Resources) error {
	for name, hasNull := range map[string]bool{
		"Ulimits":              slices.Contains(r.Ulimits, nil),
		"BlkioWeightDevice":    slices.Contains(r.BlkioWeightDevice, nil),
		"BlkioDeviceReadBps":   slices.Contains(r.BlkioDeviceReadBps, nil),
		"BlkioDeviceWriteBps":  slices.Contains(r.BlkioDeviceWriteBps, nil),
		"BlkioDeviceReadIOps":  slices.Contains(r.BlkioDeviceReadIOps, nil),
		"BlkioDeviceWriteIOps": slices.Contains(r.BlkioDeviceWriteIOps, nil),
	} {
		if hasNull {
			return Errorf(errdefs.ErrInvalidArgument, "invalid %s: an entry is null; remove it", name)
		}
	}
	return nil
}

// CheckProcess checks the working directory, environment and stop signal as Docker does.
func CheckProcess(c *container.Config) error {
	invalid := func(format string, args ...any) error {
		return Errorf(errdefs.ErrInvalidArgument, format, args...)
	}

	if c.WorkingDir != "" && c.WorkingDir[0] != '/' {
		return invalid("the working directory '%s' is invalid, it needs to be an absolute path", c.WorkingDir)
	}

	for _, kv := range c.Env {
		if kv == "" || kv[0] == '=' {
			return invalid("invalid environment variable: %s", kv)
		}
	}

	if c.StopSignal != "" {
		if _, err := ParseSignal(c.StopSignal); err != nil {
			return err
		}
	}

	return nil
}
