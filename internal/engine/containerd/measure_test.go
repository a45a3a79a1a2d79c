package containerd

import (
	"math"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"shoal.dev/shoal/internal/lib/usage"
)

func TestMeasureCgroups(t *testing.T) {
	root := writeTree(t, `
		proc/1/cgroup: 4:memory:/x|3:cpu,cpuacct:/x|2:blkio:/x|0::/other
		sys/fs/cgroup/cpuacct/x/cpuacct.usage: 3000000000
		sys/fs/cgroup/cpu/x/cpu.stat: nr_periods 4|nr_throttled 2
		sys/fs/cgroup/memory/x/memory.usage_in_bytes: 100
		sys/fs/cgroup/memory/x/memory.stat: total_cache 30|total_swap 7|total_inactive_file 20|total_active_file 8
		sys/fs/cgroup/memory/x/memory.oom_control: under_oom 0|oom_kill 1
		sys/fs/cgroup/blkio/x/blkio.throttle.io_service_bytes: 8:0 Read 4|8:0 Write 20|8:0 Total 24|8:16 Read 6|Total 30
		proc/2/cgroup: 0::/x/init.scope
		sys/fs/cgroup/x/cpu.stat: usage_usec 3000000|nr_periods 4|nr_throttled 2
		sys/fs/cgroup/x/memory.current: 100
		sys/fs/cgroup/x/memory.swap.current: 7
		sys/fs/cgroup/x/memory.stat: file 30|inactive_file 20|active_file 6|slab_reclaimable 2
		sys/fs/cgroup/x/memory.events: oom 5|oom_kill 1
		sys/fs/cgroup/x/io.stat: 8:0 rbytes=4 wbytes=20|8:16 rbytes=6 wbytes=0
		proc/3/cgroup: 3:cpu,cpuacct:/|0::/other
		sys/fs/cgroup/cpuacct/cpuacct.usage: 999
	`)

	want := usage.EmptyCounters() // without the pids controller
	for counter, n := range map[usage.Counter]uint64{
		usage.CPUSeconds: 3, usage.Periods: 4, usage.ThrottledPeriods: 2, usage.MemoryBytes: 80, usage.CacheBytes: 30,
		usage.SwapBytes: 7, usage.OOMKills: 1, usage.ReadBytes: 10, usage.WrittenBytes: 20, usage.OwnMemoryBytes: 72,
	} {
		want.Add(counter, n)
	}

	for _, version := range []int{1, 2} {
		got, err := measureCgroups(root, "x", version)
		if diff := cmp.Diff(want, got, cmpopts.EquateNaNs()); err != nil || diff != "" {
			t.Errorf("cgroup v%d: %v\n%s", version, err, diff)
		}
	}

	if got, _ := measureCgroups(root, "x", 3); !math.IsNaN(got[usage.CPUSeconds]) {
		t.Error("an exiting process was charged for the whole machine")
	}
}
