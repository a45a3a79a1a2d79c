package doctor

import (
	"context"
	"fmt"

	"shoal.dev/shoal/internal/lib/usage"
)

// maxInodePercent is the inode usage above which the disk check fails.
const maxInodePercent = 90

func (h *Host) checkDisk(_ context.Context, f *Facts) []Finding {
	const check = "disk"
	d, err := h.Disk(f.DataRoot)
	if err != nil {
		if !f.Running { // the daemon has not created it yet
			d, err = h.Disk("/")
			if err == nil {
				return h.checkDiskUsage(f, d, "/, where "+f.DataRoot+" will be,")
			}
		}

		return finding(check, Failure, "mkdir -p "+f.DataRoot, "%s cannot be accessed: %s", f.DataRoot, err)
	}

	return h.checkDiskUsage(f, d, f.DataRoot)
}

func (h *Host) checkDiskUsage(f *Facts, d Disk, where string) []Finding {
	const (
		check  = "disk"
		remedy = "shoal system df"
		gb     = 1e9
	)

	state := fmt.Sprintf("%s: %.1f of %.1f GB free, %d %% used",
		where, float64(d.Free)/gb, float64(d.Size)/gb, d.Used)
	switch {
	case d.Fault == usage.DiskReadOnly, d.Fault == usage.DiskFailing:
		return finding(check, Failure, "dmesg", "%s; the node %s: %s", state, d.Fault.Describe(), d.Fault.Advise())
	case f.FullPercent > 0 && d.Used > f.FullPercent:
		return finding(check, Failure, remedy,
			"%s; above %d %% the node takes no new tasks, until it is at %d %%",
			state, f.FullPercent, f.FullPercent-f.FullHysteresis)
	case d.UsedInodes > maxInodePercent:
		return finding(check, Failure, remedy,
			"%s; %d %% of its inodes are used, and no file can be created once they run out", state, d.UsedInodes)
	case f.FullPercent > 0 && d.Used > f.FullPercent-f.FullHysteresis:
		return finding(check, Warning, remedy, "%s; above %d %% the node takes no new tasks", state, f.FullPercent)
	case f.CleanupPercent > 0 && d.Used > f.CleanupPercent:
		return finding(check, Warning, remedy,
			"%s; above %d %% images that no container has used for a day are removed", state, f.CleanupPercent)
	}

	return okFinding(check, "%s", state)
}
