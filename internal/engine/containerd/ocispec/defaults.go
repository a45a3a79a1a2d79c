package ocispec

import (
	"path/filepath"
	"sync"

	"github.com/moby/moby/api/types/container"
)

// WithDefaults returns a copy of h with Docker's defaults filled in, so that `inspect` shows the effective settings.
func (host *Host) WithDefaults(h *container.HostConfig) *container.HostConfig {
	filled := *h
	if filled.NetworkMode == "" || filled.NetworkMode == "default" {
		filled.NetworkMode = "bridge"
	}

	if filled.RestartPolicy.Name == "" {
		filled.RestartPolicy.Name = container.RestartPolicyDisabled
	}

	if filled.Memory > 0 && filled.MemorySwap == 0 {
		filled.MemorySwap = defaultMemorySwap(filled.Memory)
	}

	if filled.OomKillDisable == nil && host.cgroups.oomKillDisable {
		filled.OomKillDisable = new(bool)
	}

	if filled.ShmSize == 0 {
		filled.ShmSize = defaultShmSize
	}

	if filled.IpcMode == "" {
		filled.IpcMode = container.IPCModePrivate
	}

	if filled.CgroupnsMode == "" {
		filled.CgroupnsMode = container.CgroupnsModeHost
		if host.cgroup2 { // even for privileged containers, as in Docker
			filled.CgroupnsMode = container.CgroupnsModePrivate
		}
	}

	if filled.MaskedPaths == nil && !filled.Privileged {
		filled.MaskedPaths = maskedPaths()
	}

	if filled.ReadonlyPaths == nil && !filled.Privileged {
		filled.ReadonlyPaths = readonlyPaths()
	}

	return &filled
}

// maskedPaths returns Docker's default masked paths, including the per-CPU ones that exist on this host.
func maskedPaths() []string {
	list := []string{
		"/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats",
		"/proc/sched_debug", "/proc/scsi", "/proc/timer_list", "/proc/timer_stats", "/sys/devices/virtual/powercap",
		"/sys/firmware",
	}
	return append(list, throttlePaths()...)
}

// throttlePaths is read once, as in Docker: it takes a directory listing for each CPU.
var throttlePaths = sync.OnceValue(func() []string {
	paths, _ := filepath.Glob("/sys/devices/system/cpu/cpu[0-9]*/thermal_throttle") // the pattern is well-formed
	return paths
})

func readonlyPaths() []string {
	return []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"}
}

// defaultShmSize is Docker's default size of /dev/shm, in bytes.
const defaultShmSize = 64 << 20

// DefaultRuntime is the name of the built-in OCI runtime.
const DefaultRuntime = "runc"
