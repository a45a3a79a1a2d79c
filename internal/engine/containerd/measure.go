package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/usage"
)

// Measure implements engine.Engine.
func (e *Engine) Measure(_ context.Context, name string) (usage.Counters, error) {
	c, err := e.ledger.Find(name)
	if err != nil {
		return usage.Counters{}, err
	}
	if !c.Running() {
		return usage.Counters{}, ledger.Errorf(errdefs.ErrConflict, "container %s is not running", c.ID)
	}

	counters, err := measureCgroups("/", c.ID, c.State.Pid)
	if err != nil {
		return usage.Counters{}, fmt.Errorf("measuring container %s: %w", c.ID, err)
	}
	if limit := c.HostConfig.Memory; limit > 0 {
		counters[usage.MemoryLimitBytes] = float64(limit)
	}

	if c.UsesSandbox() {
		interfaces, _ := readNetDev(fmt.Sprintf("/proc/%d/net/dev", c.State.Pid)) // none if it has just exited
		for _, n := range interfaces {
			counters.Add(usage.ReceivedBytes, n.RxBytes)
			counters.Add(usage.SentBytes, n.TxBytes)
		}
	}

	return counters, nil
}

// measureCgroups reads the counters of a container's cgroups. What the kernel does not offer stays NaN.
func measureCgroups(root, id string, pid int) (usage.Counters, error) {
	c := usage.EmptyCounters()
	v1, v2, err := findCgroups(root, id, pid)
	switch {
	case err != nil:
	case len(v1) > 0:
		measureCgroupV1(&c, v1)
	default:
		measureCgroupV2(&c, v2)
	}
	return c, err
}

func measureCgroupV1(c *usage.Counters, dirs map[string]string) {
	cpu := readCounters(dirs["cpu"], "cpu.stat")
	c[usage.CPUSeconds] = readCounter(dirs["cpuacct"], "cpuacct.usage") / 1e9
	c[usage.Periods] = cpu("nr_periods")
	c[usage.ThrottledPeriods] = cpu("nr_throttled")
	c[usage.ProcessCount] = readCounter(dirs["pids"], "pids.current")

	memory := readCounters(dirs["memory"], "memory.stat")
	c[usage.MemoryBytes] = max(0, readCounter(dirs["memory"], "memory.usage_in_bytes")-memory("total_inactive_file"))
	c[usage.OwnMemoryBytes] = max(0, c[usage.MemoryBytes]-memory("total_active_file"))
	c[usage.CacheBytes] = memory("total_cache")
	c[usage.SwapBytes] = memory("total_swap")
	c[usage.OOMKills] = readCounters(dirs["memory"], "memory.oom_control")("oom_kill")

	file := filepath.Join(dirs["blkio"], "blkio.throttle.io_service_bytes")
	devices, err := readBlkioV1(file + "_recursive")
	if errors.Is(err, fs.ErrNotExist) {
		devices, err = readBlkioV1(file)
	}
	if err == nil {
		sumDevices(c, devices)
	}
}

func measureCgroupV2(c *usage.Counters, dir string) {
	cpu := readCounters(dir, "cpu.stat")
	c[usage.CPUSeconds] = cpu("usage_usec") / 1e6
	c[usage.Periods] = cpu("nr_periods")
	c[usage.ThrottledPeriods] = cpu("nr_throttled")
	c[usage.ProcessCount] = readCounter(dir, "pids.current")

	memory := readCounters(dir, "memory.stat")
	c[usage.MemoryBytes] = max(0, readCounter(dir, "memory.current")-memory("inactive_file"))
	c[usage.OwnMemoryBytes] = max(0, c[usage.MemoryBytes]-memory("active_file")-memory("slab_reclaimable"))
	c[usage.CacheBytes] = memory("file")
	c[usage.SwapBytes] = readCounter(dir, "memory.swap.current")
	c[usage.OOMKills] = readCounters(dir, "memory.events")("oom_kill")

	if devices, err := readIOStatV2(filepath.Join(dir, "io.stat")); err == nil {
		sumDevices(c, devices)
	}
}

func sumDevices(c *usage.Counters, devices []container.BlkioStatEntry) {
	c[usage.ReadBytes], c[usage.WrittenBytes] = 0, 0
	for _, d := range devices {
		switch strings.ToLower(d.Op) {
		case "read":
			c.Add(usage.ReadBytes, d.Value)
		case "write":
			c.Add(usage.WrittenBytes, d.Value)
		}
	}
}

// readCounter is like readUint, but returns NaN for an error.
func readCounter(dir, file string) float64 {
	n, err := readUint(dir, file)
	if err != nil {
		return math.NaN()
	}
	return float64(n)
}

// readCounters is like readKeyValues, but returns a lookup function that yields NaN for what could not be read.
func readCounters(dir, file string) func(key string) float64 {
	values, _ := readKeyValues(dir, file)
	return func(key string) float64 {
		if n, ok := values[key]; ok {
			return float64(n)
		}
		return math.NaN()
	}
}
