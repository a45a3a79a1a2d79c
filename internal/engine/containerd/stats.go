package containerd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"
)

// clockTick is the kernel's unit of CPU time in /proc and cgroup v1, USER_HZ, which is 100 on every architecture that
// Go runs on.
const clockTick = time.Second / 100

// Stats implements engine.Lifecycle.
func (e *Engine) Stats(_ context.Context, name string) (*container.StatsResponse, error) {
	c, err := e.ledger.Find(name)
	if err != nil {
		return nil, err
	}

	s := &container.StatsResponse{ID: c.ID, Name: "/" + c.Name, OSType: "linux"}
	if !c.Running() {
		return s, nil
	}

	err = readCgroups("/", c.ID, c.State.Pid, s)
	if err == nil {
		s.CPUStats.SystemUsage, err = readSystemCPU("/proc/stat")
	}

	if err == nil && c.UsesSandbox() {
		s.Networks, err = readNetDev(fmt.Sprintf("/proc/%d/net/dev", c.State.Pid))
	}

	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) || errors.Is(err, unix.ESRCH) {
		return &container.StatsResponse{ID: c.ID, Name: "/" + c.Name, OSType: "linux"}, nil // it has just exited
	}
	if err != nil {
		return nil, fmt.Errorf("statistics of container %s: %w", c.ID, err)
	}

	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err == nil { // as in Docker, the limit is capped at the host's memory
		total := uint64(info.Totalram) * uint64(info.Unit)
		if s.MemoryStats.Limit == 0 || s.MemoryStats.Limit > total {
			s.MemoryStats.Limit = total
		}
	}

	s.Read = time.Now().UTC()
	s.CPUStats.OnlineCPUs = uint32(runtime.NumCPU())
	return s, nil
}

// findCgroups returns a container's cgroup v1 directories by controller, and its cgroup v2 directory. root is the
// directory that contains proc and sys, and pid is the container's main process.
func findCgroups(root, id string, pid int) (v1 map[string]string, v2 string, err error) {
	b, err := readKernelFile(filepath.Join(root, "proc", strconv.Itoa(pid), "cgroup"))
	if err != nil {
		return nil, "", err
	}

	base := filepath.Join(root, "sys/fs/cgroup")
	v1 = map[string]string{}
	for line := range strings.Lines(string(b)) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(f) < 3 {
			continue
		}

		cgroup := trimNestedCgroups(f[2], id)
		for controller := range strings.SplitSeq(f[1], ",") {
			switch controller {
			case "":
				v2 = filepath.Join(base, cgroup)
			case "cpu", "cpuacct", "memory", "pids", "blkio":
				if cgroup == "/" { // cgroup v1 shows an exiting process in the root, which counts the whole machine
					continue
				}
				v1[controller] = filepath.Join(base, controller, cgroup)
			}
		}
	}

	return v1, v2, nil
}

// trimNestedCgroups cuts path after the cgroup of container id. An init system or an engine in a container moves the
// main process further down, where little or nothing is counted.
func trimNestedCgroups(path, id string) string {
	_, afterID, _ := strings.Cut(path, id)
	_, nested, ok := strings.Cut(afterID, "/")
	if !ok || nested == "container" { // crun creates that one under systemd, and updates the limits there
		return path
	}

	return strings.TrimSuffix(path, "/"+nested)
}

// readCgroups fills s from the cgroups of a container.
func readCgroups(root, id string, pid int, s *container.StatsResponse) error {
	v1, v2, err := findCgroups(root, id, pid)
	if err != nil {
		return err
	}
	if len(v1) == 0 && v2 != "" {
		return readCgroupV2(v2, s)
	}

	readers := cgroupV1Readers()
	for controller, dir := range v1 {
		if err := readers[controller](dir, s); err != nil {
			return err
		}
	}

	return nil
}

// readKernelFile is like os.ReadFile with half the system calls: it neither asks for the file's size nor adds it to
// the poller. Every task has several such files read every few seconds.
func readKernelFile(path string) ([]byte, error) {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	defer unix.Close(fd)

	var data []byte
	var buf [4096]byte
	for {
		n, err := unix.Read(fd, buf[:])
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return nil, &fs.PathError{Op: "read", Path: path, Err: err}
		case n == 0:
			return data, nil
		default:
			data = append(data, buf[:n]...)
		}
	}
}

// cgroupV1Readers returns a stats reader for each cgroup v1 controller.
func cgroupV1Readers() map[string]func(dir string, s *container.StatsResponse) error {
	return map[string]func(dir string, s *container.StatsResponse) error{
		"cpuacct": func(dir string, s *container.StatsResponse) (err error) {
			u := &s.CPUStats.CPUUsage
			u.TotalUsage, err = readUint(dir, "cpuacct.usage")
			if err != nil {
				return err
			}

			split, err := readKeyValues(dir, "cpuacct.stat")
			if err != nil {
				return err
			}

			u.UsageInUsermode = split["user"] * uint64(clockTick)
			u.UsageInKernelmode = split["system"] * uint64(clockTick)

			b, err := readKernelFile(filepath.Join(dir, "cpuacct.usage_percpu"))
			for f := range strings.FieldsSeq(string(b)) {
				n, _ := strconv.ParseUint(f, 10, 64)
				u.PercpuUsage = append(u.PercpuUsage, n)
			}

			return err
		},
		"cpu": func(dir string, s *container.StatsResponse) error {
			m, err := readKeyValues(dir, "cpu.stat")
			s.CPUStats.ThrottlingData = container.ThrottlingData{
				Periods:          m["nr_periods"],
				ThrottledPeriods: m["nr_throttled"],
				ThrottledTime:    m["throttled_time"],
			}
			return err
		},
		"memory": func(dir string, s *container.StatsResponse) (err error) {
			m := &s.MemoryStats
			fields := map[string]*uint64{"usage": &m.Usage, "max_usage": &m.MaxUsage, "limit": &m.Limit}
			for name, field := range fields {
				*field, err = readUint(dir, "memory."+name+"_in_bytes")
				if err != nil {
					return err
				}
			}

			m.Failcnt, err = readUint(dir, "memory.failcnt")
			if err != nil {
				return err
			}

			m.Stats, err = readKeyValues(dir, "memory.stat")
			return err
		},
		"pids": readPids,
		"blkio": func(dir string, s *container.StatsResponse) (err error) {
			// The throttle counters exist with every I/O scheduler. Older kernels lack the recursive ones.
			for file, field := range map[string]*[]container.BlkioStatEntry{
				"blkio.throttle.io_service_bytes": &s.BlkioStats.IoServiceBytesRecursive,
				"blkio.throttle.io_serviced":      &s.BlkioStats.IoServicedRecursive,
			} {
				*field, err = readBlkioV1(filepath.Join(dir, file+"_recursive"))
				if errors.Is(err, fs.ErrNotExist) {
					*field, err = readBlkioV1(filepath.Join(dir, file))
				}

				if err != nil && !errors.Is(err, fs.ErrNotExist) {
					return err
				}
			}

			return nil
		},
	}
}

func readPids(dir string, s *container.StatsResponse) (err error) {
	s.PidsStats.Current, err = readUint(dir, "pids.current")
	if err == nil {
		s.PidsStats.Limit, err = readUint(dir, "pids.max")
	}
	return err
}

// readCgroupV2 reads a cgroup of the unified hierarchy. A controller that is not enabled has no files.
func readCgroupV2(dir string, s *container.StatsResponse) error {
	ignoreNotExist := func(err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}

		return err
	}

	cpu, err := readKeyValues(dir, "cpu.stat")
	if err != nil {
		return err
	}

	usec := uint64(time.Microsecond)
	s.CPUStats.CPUUsage = container.CPUUsage{
		TotalUsage:        cpu["usage_usec"] * usec,
		UsageInUsermode:   cpu["user_usec"] * usec,
		UsageInKernelmode: cpu["system_usec"] * usec,
	}
	s.CPUStats.ThrottlingData = container.ThrottlingData{
		Periods:          cpu["nr_periods"],
		ThrottledPeriods: cpu["nr_throttled"],
		ThrottledTime:    cpu["throttled_usec"] * usec,
	}

	m := &s.MemoryStats
	m.Usage, err = readUint(dir, "memory.current")
	if ignoreNotExist(err) != nil {
		return err
	}

	m.Limit, err = readUint(dir, "memory.max")
	if ignoreNotExist(err) != nil {
		return err
	}

	m.Stats, err = readKeyValues(dir, "memory.stat")
	if ignoreNotExist(err) != nil {
		return err
	}

	events, err := readKeyValues(dir, "memory.events")
	if ignoreNotExist(err) != nil {
		return err
	}

	m.Failcnt = events["oom"]
	if err := ignoreNotExist(readPids(dir, s)); err != nil {
		return err
	}

	s.BlkioStats.IoServiceBytesRecursive, err = readIOStatV2(filepath.Join(dir, "io.stat"))
	return ignoreNotExist(err)
}

// readUint reads a file that holds one number. It returns 0 for "max".
func readUint(dir, file string) (uint64, error) {
	b, err := readKernelFile(filepath.Join(dir, file))
	if err != nil {
		return 0, err
	}

	text := strings.TrimSpace(string(b))
	if text == "max" {
		return 0, nil
	}

	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", file, err)
	}

	return n, nil
}

// readKeyValues reads a file of "name number" lines.
func readKeyValues(dir, file string) (map[string]uint64, error) {
	b, err := readKernelFile(filepath.Join(dir, file))
	if err != nil {
		return nil, err
	}

	m := map[string]uint64{}
	for line := range strings.Lines(string(b)) {
		key, value, _ := strings.Cut(line, " ")
		if n, err := strconv.ParseUint(strings.TrimSpace(value), 10, 64); err == nil {
			m[key] = n
		}
	}

	return m, nil
}

// readBlkioV1 parses lines such as "8:0 Read 4096".
func readBlkioV1(path string) ([]container.BlkioStatEntry, error) {
	b, err := readKernelFile(path)
	list := []container.BlkioStatEntry{}
	for line := range strings.Lines(string(b)) {
		f := strings.Fields(line)
		if len(f) != 3 {
			continue // the total of all devices
		}

		var entry container.BlkioStatEntry
		if _, err := fmt.Sscanf(f[0]+" "+f[2], "%d:%d %d", &entry.Major, &entry.Minor, &entry.Value); err == nil {
			entry.Op = f[1]
			list = append(list, entry)
		}
	}

	return list, err
}

// readIOStatV2 parses lines such as "8:0 rbytes=4096 wbytes=0 rios=1 …".
func readIOStatV2(path string) ([]container.BlkioStatEntry, error) {
	b, err := readKernelFile(path)
	list := []container.BlkioStatEntry{}
	for line := range strings.Lines(string(b)) {
		dev, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		var entry container.BlkioStatEntry
		if _, err := fmt.Sscanf(dev, "%d:%d", &entry.Major, &entry.Minor); err != nil {
			continue
		}

		for f := range strings.FieldsSeq(rest) {
			key, value, _ := strings.Cut(f, "=")
			entry.Op = map[string]string{"rbytes": "read", "wbytes": "write"}[key]
			if entry.Op != "" {
				entry.Value, _ = strconv.ParseUint(value, 10, 64)
				list = append(list, entry)
			}
		}
	}

	return list, err
}

// readSystemCPU returns the total time of all CPUs in nanoseconds, including idle time, from /proc/stat. It skips
// guest time, which user time already includes.
func readSystemCPU(path string) (uint64, error) {
	b, err := readKernelFile(path)
	if err != nil {
		return 0, err
	}

	line, _, _ := strings.Cut(string(b), "\n")
	f := strings.Fields(line)
	if len(f) < 8 || f[0] != "cpu" {
		return 0, fmt.Errorf("%s begins with %q", path, line)
	}

	var sum uint64
	for _, v := range f[1:8] {
		n, err := strconv.ParseUint(v, 10, 64)
		if err != nil {
			return 0, fmt.Errorf("%s: %w", path, err)
		}

		sum += n
	}

	return sum * uint64(clockTick), nil
}

// readNetDev reads the counters of all interfaces except loopback from a /proc/PID/net/dev file.
func readNetDev(path string) (map[string]container.NetworkStats, error) {
	b, err := readKernelFile(path)
	if err != nil {
		return nil, err
	}

	m := map[string]container.NetworkStats{}
	for line := range strings.Lines(string(b)) {
		name, rest, ok := strings.Cut(line, ":")
		v := strings.Fields(rest)
		name = strings.TrimSpace(name)
		if !ok || name == "lo" || len(v) < 12 {
			continue
		}

		n := func(i int) uint64 { x, _ := strconv.ParseUint(v[i], 10, 64); return x }
		m[name] = container.NetworkStats{
			RxBytes:   n(0),
			RxPackets: n(1),
			RxErrors:  n(2),
			RxDropped: n(3),
			TxBytes:   n(8),
			TxPackets: n(9),
			TxErrors:  n(10),
			TxDropped: n(11),
		}
	}

	return m, nil
}
