package crun

import (
	"cmp"
	"context"
	"fmt"

	"github.com/containerd/cgroups/v3/cgroup2"
	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"
	"github.com/opencontainers/runtime-spec/specs-go"
)

// Under systemd, crun sets limits on a container's unit and on a cgroup below it, and the lower of the two counts.

// defaultCPUPeriod is the kernel's, in microseconds.
const defaultCPUPeriod = 100_000

// suitsUnit reports whether a container has only limits that [UpdateUnit] can change later. Shares are left to runc,
// because crun before 1.23 turns them into another weight.
func suitsUnit(r *specs.LinuxResources) bool {
	onlyQuota := r.CPU == nil || *r.CPU == specs.LinuxCPU{Quota: r.CPU.Quota, Period: r.CPU.Period}
	return onlyQuota && r.BlockIO == nil
}

// UpdateUnit gives a container's unit the new limits. crun 1.8 changes none there, and later ones lift no quota.
func UpdateUnit(ctx context.Context, unit string, r *specs.LinuxResources) error {
	var properties []systemd.Property
	for name, value := range unitLimits(r) {
		properties = append(properties, systemd.Property{Name: name, Value: dbus.MakeVariant(uint64(value))})
	}
	if len(properties) == 0 {
		return nil
	}

	conn, err := systemd.NewSystemdConnectionContext(ctx)
	if err != nil {
		return fmt.Errorf("connect to systemd: %w", err)
	}
	defer conn.Close()

	return conn.SetUnitPropertiesContext(ctx, unit, true, properties...)
}

// unitLimits returns limits by the names of systemd's properties. As in a spec, -1 stands for none.
func unitLimits(r *specs.LinuxResources) map[string]int64 {
	limits := map[string]int64{}
	set := func(name string, value *int64) {
		if value != nil {
			limits[name] = max(*value, -1)
		}
	}

	memory := cmp.Or(r.Memory, &specs.LinuxMemory{})
	set("MemoryMax", memory.Limit)
	set("MemoryLow", memory.Reservation)
	if memory.Limit != nil && memory.Swap != nil {
		set("MemorySwapMax", new(*memory.Swap-*memory.Limit)) // a spec counts the memory in
	}

	set("TasksMax", cmp.Or(r.Pids, &specs.LinuxPids{}).Limit)

	cpu := cmp.Or(r.CPU, &specs.LinuxCPU{})
	if cpu.Shares != nil && *cpu.Shares > 0 {
		set("CPUWeight", new(int64(cgroup2.ConvertCPUSharesToCgroupV2Value(*cpu.Shares))))
	}

	quota := cpu.Quota
	if quota != nil && *quota > 0 {
		period := int64(*cmp.Or(cpu.Period, new(uint64(defaultCPUPeriod))))
		percent := (*quota*100 + period - 1) / period // systemd stores no fractions of one
		quota = new(percent * 10_000)
	}
	set("CPUQuotaPerSecUSec", quota)

	return limits
}
