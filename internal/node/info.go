package node

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/engine/containerd"
	"shoal.dev/shoal/internal/engine/containerd/ocispec"
	"shoal.dev/shoal/internal/engine/logship"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/monitor/doctor"
	"shoal.dev/shoal/internal/node/hostaddr"
)

// containerdNamespace holds the engine's containers and images.
const containerdNamespace = "shoal"

// hostInfo returns the host's part of `docker info`.
func (n *localNode) hostInfo(context.Context) (system.Info, error) {
	var uts unix.Utsname
	if err := unix.Uname(&uts); err != nil {
		return system.Info{}, err
	}

	runcName := n.cfg.Runtime
	if filepath.Base(runcName) == release.Runc.FileName() {
		runcName = string(release.Runc) // as --runtime takes it
	}

	cpus, mem := hostResources()
	distribution := doctor.ReadSystem(os.DirFS("/"))
	info := system.Info{
		ID:                 n.id,
		Name:               hostname(),
		Driver:             "overlayfs",
		LoggingDriver:      n.cfg.DefaultLogDriver(),
		CgroupDriver:       "cgroupfs",
		CgroupVersion:      cgroupVersion(),
		KernelVersion:      unix.ByteSliceToString(uts.Release[:]),
		OperatingSystem:    distribution.Name,
		OSVersion:          distribution.Version,
		OSType:             runtime.GOOS,
		Architecture:       architecture(uts),
		NCPU:               cpus,
		MemTotal:           mem,
		DockerRootDir:      n.cfg.DataRoot,
		DefaultRuntime:     cmp.Or(n.runtime, runcName),
		InitBinary:         filepath.Base(n.cfg.InitPath),
		Labels:             n.currentConfig().Labels,
		IPv4Forwarding:     forwardsIPv4(),
		FirewallBackend:    &system.FirewallInfo{Driver: "nftables"},
		LiveRestoreEnabled: true,
		IndexServerAddress: "https://index.docker.io/v1/",
		SecurityOptions:    ocispec.SecurityFeatures(n.cfg.SeccompProfile),
	}
	if n.cfg.UsesSystemdCgroups() {
		info.CgroupDriver = "systemd"
	}

	mirrors := []string{} // never null
	for _, m := range n.currentConfig().RegistryMirrors {
		mirrors = append(mirrors, strings.TrimSuffix(m, "/")+"/") // as Docker shows them
	}

	info.RegistryConfig = &registry.ServiceConfig{
		InsecureRegistryCIDRs: []netip.Prefix{netip.MustParsePrefix("::1/128"), netip.MustParsePrefix("127.0.0.0/8")},
		IndexConfigs: map[string]*registry.IndexInfo{"docker.io": {
			Name:     "docker.io",
			Mirrors:  mirrors,
			Secure:   true,
			Official: true,
		}},
		Mirrors: mirrors,
	}
	for _, r := range n.currentConfig().InsecureRegistries {
		if p, err := netip.ParsePrefix(r); err == nil {
			info.RegistryConfig.InsecureRegistryCIDRs = append(info.RegistryConfig.InsecureRegistryCIDRs, p)
			continue
		}

		info.RegistryConfig.IndexConfigs[r] = &registry.IndexInfo{Name: r, Mirrors: []string{}}
	}

	info.ContainerdCommit.ID = n.versions.containerd
	info.RuncCommit.ID = n.versions.runtime
	info.InitCommit.ID = n.version
	info.HTTPProxy, info.HTTPSProxy, info.NoProxy = proxySettings()
	info.SystemStatus = n.cloud.Machine().Rows()
	info.NFd = countOpenFiles()
	info.Debug = n.currentConfig().Debug
	for _, w := range slices.Concat(n.cfg.SecurityWarnings(), n.addressWarnings(), n.cloud.Problems()) {
		info.Warnings = append(info.Warnings, "WARNING: "+w) // clients print warnings verbatim
	}

	info.GenericResources, _ = cluster.ParseGenericResources(n.cfg.GenericResources) // already validated
	for _, p := range n.cfg.AddressPools {
		info.DefaultAddressPools = append(info.DefaultAddressPools, system.NetworkAddressPool(p))
	}

	info.CDISpecDirs = n.cfg.CDISpecDirs
	containerd.DescribeHost(&info, containerdNamespace)

	info.Runtimes = map[string]system.RuntimeWithStatus{runcName: {Runtime: system.Runtime{Path: n.cfg.Runtime}}}
	if path, err := exec.LookPath(containerd.FindCrun(n.cfg.Runtime)); err == nil {
		info.Runtimes["crun"] = system.RuntimeWithStatus{Runtime: system.Runtime{Path: path}}
	}

	n.addRuncFallbacks(&info)
	for name, r := range n.cfg.Runtimes {
		info.Runtimes[name] = system.RuntimeWithStatus{Runtime: r}
	}

	info.Plugins.Network = []string{"bridge", "host", "null", "overlay"}
	info.Plugins.Log = slices.Sorted(slices.Values(append(logship.Drivers(), "json-file", "local", "none")))
	info.Plugins.Volume = []string{"local"}
	return info, nil
}

// addRuncFallbacks adds which containers use runc instead of crun. They work as well, so these are not warnings.
func (n *localNode) addRuncFallbacks(info *system.Info) {
	if n.runcFallbacks == nil {
		return
	}

	fallbacks := n.runcFallbacks()
	for _, reason := range fallbacks.Reasons {
		info.SystemStatus = append(info.SystemStatus, [2]string{"Fallback to runc", reason}) // clients print each pair
	}

	if crun, ok := info.Runtimes["crun"]; ok && fallbacks.LastError != "" {
		crun.Status = map[string]string{doctor.CrunErrorKey: fallbacks.LastError}
		info.Runtimes["crun"] = crun
	}
}

// addressWarnings returns a warning for each address that this node advertises but does not have, and one if
// plain text is sent to public addresses.
func (n *localNode) addressWarnings() []string {
	m := n.member.Load()
	if m == nil || n.machine.Addrs == nil {
		return nil
	}

	st := m.copyState()
	if st.IsBehindNAT {
		return n.knownEncryption().Warnings()
	}

	unassigned := hostaddr.UnassignedWarnings(hostname(), n.machine.Addrs(), st.AdvertiseAddr, st.DataPathAddr.String())
	return append(unassigned, n.knownEncryption().Warnings()...)
}

func hostname() string {
	h, err := os.Hostname()
	if err != nil {
		return "localhost"
	}

	return h
}

// hostResources returns the number of CPUs and the memory in bytes.
func hostResources() (cpus int, mem int64) {
	var si unix.Sysinfo_t
	if unix.Sysinfo(&si) == nil {
		mem = int64(si.Totalram) * int64(si.Unit)
	}

	return runtime.NumCPU(), mem
}

func architecture(uts unix.Utsname) string { return unix.ByteSliceToString(uts.Machine[:]) }

func cgroupVersion() string {
	if _, err := os.Stat("/sys/fs/cgroup/cgroup.controllers"); err == nil {
		return "2"
	}

	return "1"
}

func forwardsIPv4() bool {
	value, err := os.ReadFile("/proc/sys/net/ipv4/ip_forward")
	return err == nil && strings.TrimSpace(string(value)) == "1"
}

// describe returns the node description, without its TLS info.
func (n *localNode) describe(context.Context) swarm.NodeDescription {
	var uts unix.Utsname
	_ = unix.Uname(&uts) // cannot fail with a valid pointer
	cpus, mem := hostResources()
	generic, _ := cluster.ParseGenericResources(n.cfg.GenericResources) // already validated

	plugins := []swarm.PluginDescription{
		{Type: "Log", Name: "json-file"}, {Type: "Network", Name: "bridge"}, {Type: "Network", Name: "host"},
		{Type: "Network", Name: "null"}, {Type: "Network", Name: "overlay"}, {Type: "Volume", Name: "local"},
	}
	for _, name := range logship.Drivers() {
		plugins = append(plugins, swarm.PluginDescription{Type: "Log", Name: name})
	}
	for _, device := range ocispec.ListCDIDevices(n.cfg.CDISpecDirs) {
		if cluster.IsGPU(device.ID) {
			plugins = append(plugins, swarm.PluginDescription{Type: cluster.PluginGPU, Name: device.ID})
		}
	}

	return swarm.NodeDescription{
		Hostname:  cmp.Or(n.machine.Hostname, hostname()),
		Platform:  swarm.Platform{Architecture: architecture(uts), OS: runtime.GOOS},
		Resources: swarm.Resources{NanoCPUs: int64(cpus) * 1e9, MemoryBytes: mem, GenericResources: generic},
		Engine: swarm.EngineDescription{
			EngineVersion: n.version,
			Labels:        n.cloud.AddLabels(n.currentConfig().LabelMap()),
			Plugins:       plugins,
		},
	}
}

// hostBackend implements [httpapi.Host].
type hostBackend struct{ node *localNode }

func (h hostBackend) Info(ctx context.Context) (system.Info, error) { return h.node.hostInfo(ctx) }

// Info implements [httpapi.Swarm].
func (n *localNode) Info(context.Context) swarm.Info { return n.swarmInfo() }

// swarmInfo returns the swarm part of `docker info`. It never waits for other nodes.
func (n *localNode) swarmInfo() swarm.Info {
	if st := n.suspended.Load(); st != nil {
		return suspendedInfo(st)
	}

	m := n.member.Load()
	if m == nil {
		return swarm.Info{LocalNodeState: swarm.LocalNodeStateInactive, RemoteManagers: []swarm.Peer{}}
	}

	m.mu.Lock()
	host, _, _ := net.SplitHostPort(m.state.AdvertiseAddr)
	info := swarm.Info{
		NodeID:           m.state.NodeID,
		NodeAddr:         host,
		LocalNodeState:   swarm.LocalNodeStateActive,
		ControlAvailable: m.manager != nil,
		RemoteManagers:   slices.Clone(m.state.Managers),
	}
	m.mu.Unlock()

	info.Error = m.refusalMessage()
	if info.Error != "" {
		info.LocalNodeState = swarm.LocalNodeStateError
	} else {
		info.Error = m.roleErrorMessage()
	}

	if m.manager == nil {
		return info
	}

	snap := m.manager.Store().Snapshot()
	if s := snap.Swarm(); s != nil {
		c := s.Clone().(*cluster.Swarm).ClusterInfo
		c.Spec.CAConfig.SigningCAKey = ""
		info.Cluster = &c
	}

	for node := range store.List[*cluster.Node](snap) {
		info.Nodes++
		if node.Spec.Role == swarm.NodeRoleManager {
			info.Managers++
		}
	}

	info.RemoteManagers = m.manager.Managers()
	if !m.manager.HasLeader() && info.Error == "" {
		info.Error = control.NoLeader
	}

	if err := m.manager.CheckWritable(); err != nil {
		info.Error = err.Error()
	}

	return info
}
