package ocispec

import (
	"path/filepath"

	"github.com/moby/moby/api/types/container"
)

// WithDefaults fills the settings that Docker fills, so that `inspect` shows what holds.
func (host *Host) WithDefaults(h *container.HostConfig) *container.HostConfig {
	n := *h
	if n.NetworkMode == "" || n.NetworkMode == "default" {
		n.NetworkMode = "bridge"
	}

	if n.RestartPolicy.Name == "" {
		n.RestartPolicy.Name = container.RestartPolicyDisabled
	}

	if n.Memory > 0 && n.MemorySwap == 0 {
		n.MemorySwap = doubled(n.Memory)
	}

	if n.OomKillDisable == nil && host.limits.oomKillDisable {
		n.OomKillDisable = new(bool)
	}

	if n.ShmSize == 0 {
		n.ShmSize = defaultShmSize
	}

	if n.Runtime == "" {
		n.Runtime = DefaultRuntime
	}

	if n.IpcMode == "" {
		n.IpcMode = container.IPCModePrivate
	}

	if n.CgroupnsMode == "" {
		if n.CgroupnsMode = container.CgroupnsModeHost; host.cgroup2 { // as in Docker, also for privileged ones
			n.CgroupnsMode = container.CgroupnsModePrivate
		}
	}

	if n.MaskedPaths == nil && !n.Privileged {
		n.MaskedPaths = maskedPaths()
	}

	if n.ReadonlyPaths == nil && !n.Privileged {
		n.ReadonlyPaths = readonlyPaths()
	}

	return &n
}

// maskedPaths are Docker's. Those of one CPU are there or not as the host has them.
func maskedPaths() []string {
	list := []string{"/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats",
		"/proc/sched_debug", "/proc/scsi", "/proc/timer_list", "/proc/timer_stats", "/sys/devices/virtual/powercap",
		"/sys/firmware"}
	throttle, _ := filepath.Glob("/sys/devices/system/cpu/cpu[0-9]*/thermal_throttle") // the pattern is well-formed
	return append(list, throttle...)
}

func readonlyPaths() []string {
	return []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"}
}

// defaultShmSize is the size of /dev/shm in bytes; Docker's.
const defaultShmSize = 64 << 20

// DefaultRuntime is what the runtime of Config.Runtime is called.
const DefaultRuntime = "runc"
