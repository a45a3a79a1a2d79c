// Package hoststats reads the kernel's counters for a whole machine.
package hoststats

import (
	"os"
	"path/filepath"

	"github.com/prometheus/procfs"
	"github.com/prometheus/procfs/blockdevice"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/usage"
)

// sectorSize is the unit of /proc/diskstats, whatever the disk's own.
const sectorSize = 512

// Measure returns the counters that the kernel offers. root is the directory that contains proc and sys, and dataRoot
// is on the file system whose space is measured.
func Measure(root, dataRoot string) usage.Counters {
	c := usage.EmptyCounters()
	procDir, sysDir := filepath.Join(root, "proc"), filepath.Join(root, "sys")
	if proc, err := procfs.NewFS(procDir); err == nil {
		readCPU(&c, proc)
		readMemory(&c, proc)
		readNetwork(&c, proc, sysDir)
		readDisks(&c, procDir, sysDir)
	}

	var fs unix.Statfs_t
	if unix.Statfs(dataRoot, &fs) == nil {
		c.Add(usage.DiskSizeBytes, fs.Blocks*uint64(fs.Bsize))
		c.Add(usage.DiskUsedBytes, (fs.Blocks-fs.Bfree)*uint64(fs.Bsize))
		c.Add(usage.DiskFreeBytes, fs.Bavail*uint64(fs.Bsize))
		if fs.Files > 0 { // btrfs counts none
			c.Add(usage.UsedInodes, fs.Files-fs.Ffree)
		}
	}

	return c
}

func readCPU(c *usage.Counters, proc procfs.FS) {
	stat, err := proc.Stat()
	if err != nil {
		return
	}

	cpu := stat.CPUTotal
	c[usage.UserSeconds] = cpu.User + cpu.Nice
	c[usage.SystemSeconds] = cpu.System + cpu.IRQ + cpu.SoftIRQ
	c[usage.CPUSeconds] = c[usage.UserSeconds] + c[usage.SystemSeconds]
	c[usage.IdleSeconds] = cpu.Idle
	c[usage.IOWaitSeconds] = cpu.Iowait
	c[usage.StealSeconds] = cpu.Steal
}

func readMemory(c *usage.Counters, proc procfs.FS) {
	if psi, err := proc.PSIStatsForResource("memory"); err == nil && psi.Some != nil {
		c[usage.PressureSeconds] = float64(psi.Some.Total) / 1e6
	}

	m, _ := proc.Meminfo() // empty after an error
	if m.MemTotalBytes != nil && m.MemAvailableBytes != nil {
		c.Add(usage.MemoryLimitBytes, *m.MemTotalBytes)
		c.Add(usage.AvailableBytes, *m.MemAvailableBytes)
		c[usage.MemoryBytes] = c[usage.MemoryLimitBytes] - c[usage.AvailableBytes]
	}
	if m.SwapTotalBytes != nil && m.SwapFreeBytes != nil {
		c[usage.SwapBytes] = float64(*m.SwapTotalBytes) - float64(*m.SwapFreeBytes)
	}
}

func readNetwork(c *usage.Counters, proc procfs.FS, sysDir string) {
	interfaces, _ := proc.NetDev() // empty after an error
	for name, line := range interfaces {
		if isHardware(filepath.Join(sysDir, "class/net", name)) {
			c.Add(usage.ReceivedBytes, line.RxBytes)
			c.Add(usage.SentBytes, line.TxBytes)
		}
	}
}

func readDisks(c *usage.Counters, procDir, sysDir string) {
	fs, err := blockdevice.NewFS(procDir, sysDir)
	if err != nil {
		return
	}

	disks, _ := fs.ProcDiskstats() // empty after an error
	for _, d := range disks {
		if isHardware(filepath.Join(sysDir, "block", d.DeviceName)) {
			c.Add(usage.ReadBytes, d.ReadSectors*sectorSize)
			c.Add(usage.WrittenBytes, d.WriteSectors*sectorSize)
		}
	}
}

// isHardware reports whether a directory of sysfs belongs to a device. Bridges, tunnels, partitions and RAID arrays
// would count the same bytes again.
func isHardware(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, "device"))
	return err == nil
}
