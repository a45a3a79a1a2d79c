package config

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/system"

	"shoal.dev/shoal/internal/network/local"
)

// ContainerDefaults holds the daemon.json settings that apply unless a container overrides them.
type ContainerDefaults struct {
	// Runtimes are additional OCI runtimes, such as nvidia-container-runtime. DefaultRuntime names one of them, or is
	// "crun" or "runc". Empty means crun where it suits the host.
	Runtimes       map[string]system.Runtime `json:"runtimes"`
	DefaultRuntime string                    `json:"default-runtime"`

	ShmSize         string                       `json:"default-shm-size"`
	Ulimits         map[string]*container.Ulimit `json:"default-ulimits"`
	CgroupnsMode    container.CgroupnsMode       `json:"default-cgroupns-mode"`
	DNS             []netip.Addr                 `json:"dns"`
	DNSSearch       []string                     `json:"dns-search"`
	DNSOptions      []string                     `json:"dns-opts"`
	NoNewPrivileges bool                         `json:"no-new-privileges"`
	// HostGatewayIPs are what "host-gateway" stands for in --add-host. HostGatewayIP is Docker's older key for one.
	HostGatewayIPs []netip.Addr `json:"host-gateway-ips"`
	HostGatewayIP  string       `json:"host-gateway-ip"`
	// SeccompProfile is "builtin", "unconfined" or the path of a profile.
	SeccompProfile string `json:"seccomp-profile"`
	// CDISpecDirs lists directories of Container Device Interface specs, which describe GPUs and other devices.
	CDISpecDirs []string `json:"cdi-spec-dirs"`
	// AddressPools supplies subnets for local networks created without one.
	AddressPools []local.Pool `json:"default-address-pools"`
}

// RuntimeCommands returns the command line of each additional runtime, by name.
func (d *ContainerDefaults) RuntimeCommands() (map[string][]string, error) {
	all := map[string][]string{}
	for name, r := range d.Runtimes {
		if r.Type != "" || len(r.Options) > 0 {
			return nil, fmt.Errorf(
				"runtime %s: containerd's runtimes (runtimeType) are not supported: "+
					"give the \"path\" of an OCI runtime", name)
		}
		all[name] = append([]string{r.Path}, r.Args...)
	}

	return all, nil
}

// HostGateways returns the configured addresses of "host-gateway": at most one of each family.
func (d *ContainerDefaults) HostGateways() ([]netip.Addr, error) {
	addrs := d.HostGatewayIPs
	if d.HostGatewayIP != "" {
		if len(addrs) > 0 {
			return nil, errors.New("host-gateway-ip and host-gateway-ips must not both be specified: remove the first")
		}

		addr, err := netip.ParseAddr(d.HostGatewayIP)
		if err != nil {
			return nil, fmt.Errorf("host-gateway-ip: %q: give an IP address", d.HostGatewayIP)
		}

		addrs = []netip.Addr{addr}
	}

	sameFamily := len(addrs) > 2 || len(addrs) == 2 && addrs[0].Is4() == addrs[1].Is4()
	if sameFamily || slices.Contains(addrs, netip.Addr{}) {
		return nil, fmt.Errorf("host-gateway-ips: %v: give one IPv4 address, one IPv6 address, or both", addrs)
	}

	return addrs, nil
}

// HostConfig returns the defaults that map to a container's HostConfig. It reads the seccomp profile from disk.
func (d *ContainerDefaults) HostConfig() (*container.HostConfig, error) {
	h := &container.HostConfig{
		CgroupnsMode: d.CgroupnsMode,
		DNS:          d.DNS,
		DNSSearch:    d.DNSSearch,
		DNSOptions:   d.DNSOptions,
	}
	if !d.CgroupnsMode.Valid() {
		return nil, fmt.Errorf("invalid default cgroup namespace (%s), use \"host\" or \"private\"", d.CgroupnsMode)
	}

	if d.ShmSize != "" {
		n, err := units.RAMInBytes(d.ShmSize)
		if err != nil || n <= 0 {
			return nil, fmt.Errorf("default-shm-size: %q: give a size, such as \"64M\"", d.ShmSize)
		}

		h.ShmSize = n
	}

	for _, name := range slices.Sorted(maps.Keys(d.Ulimits)) {
		u := d.Ulimits[name]
		if u == nil {
			continue
		}
		if _, err := units.ParseUlimit(fmt.Sprintf("%s=%d:%d", name, u.Soft, u.Hard)); err != nil {
			return nil, fmt.Errorf("default-ulimits: %w", err)
		}

		h.Ulimits = append(h.Ulimits, &container.Ulimit{Name: name, Soft: u.Soft, Hard: u.Hard})
	}

	if d.NoNewPrivileges {
		h.SecurityOpt = append(h.SecurityOpt, "no-new-privileges=true")
	}

	switch p := d.SeccompProfile; p {
	case "", "builtin":
	case "unconfined":
		h.SecurityOpt = append(h.SecurityOpt, "seccomp=unconfined")
	default:
		text, err := os.ReadFile(strings.TrimPrefix(p, "file://"))
		if err != nil {
			return nil, fmt.Errorf("seccomp-profile: %w", err)
		}

		h.SecurityOpt = append(h.SecurityOpt, "seccomp="+string(text))
	}

	return h, nil
}
