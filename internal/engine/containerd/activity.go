package containerd

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/procfs"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/ledger"
)

// maxThreadsRead bounds the cost of one call. A program that is still starting has fewer threads.
const maxThreadsRead = 512

// Activity implements engine.Engine.
func (e *Engine) Activity(ctx context.Context, name string) (engine.Activity, error) {
	c, err := e.ledger.Find(name)
	if err != nil {
		return engine.Activity{}, err
	}
	if err := ledger.CheckRunning(c); err != nil {
		return engine.Activity{}, err
	}

	pids, err := e.tasks.Pids(e.withNamespace(ctx), c.ID)
	if err != nil {
		return engine.Activity{}, e.conflictIfExited(c, fmt.Errorf("processes of container %s: %w", c.ID, err))
	}
	return readActivity(c.State.Pid, pids)
}

// readActivity sums up the process root and those of pids that descend from it. The parent of an exec is the shim.
func readActivity(root int, pids []int) (activity engine.Activity, err error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return activity, err
	}

	stats, children := map[int]procfs.ProcStat{}, map[int][]int{}
	for _, pid := range pids {
		if stat, err := readProcessStat(proc, pid); err == nil { // otherwise it has just exited
			stats[pid] = stat
			children[stat.PPID] = append(children[stat.PPID], pid)
		}
	}
	if _, isRunning := stats[root]; !isRunning {
		return activity, fmt.Errorf("process %d has exited", root)
	}

	threadsLeft := maxThreadsRead
	for queue := []int{root}; len(queue) > 0; queue = queue[1:] {
		pid, stat := queue[0], stats[queue[0]]
		queue = append(queue, children[pid]...)
		delete(children, pid) // a reused PID must not close a circle

		// Both counts include the children for which the process has waited.
		activity.CPUTime += time.Duration(int(stat.UTime+stat.STime)+stat.CUTime+stat.CSTime) * clockTick
		io := readIO(proc, pid)
		activity.DiskBytes += io.ReadBytes + io.WriteBytes
		activity.WrittenBytes += io.WriteBytes

		if !activity.IsRunnable && stat.NumThreads <= threadsLeft {
			threadsLeft -= stat.NumThreads
			activity.IsRunnable = hasRunnableThread(proc, pid)
		}
	}
	return activity, nil
}

func readProcessStat(proc procfs.FS, pid int) (procfs.ProcStat, error) {
	process, err := proc.Proc(pid)
	if err != nil {
		return procfs.ProcStat{}, err
	}
	return process.Stat()
}

// readIO returns zeros if the process has exited, or the kernel does not count its I/O.
func readIO(proc procfs.FS, pid int) procfs.ProcIO {
	process, err := proc.Proc(pid)
	if err != nil {
		return procfs.ProcIO{}
	}

	io, _ := process.IO()
	return io
}

func hasRunnableThread(proc procfs.FS, pid int) bool {
	threads, _ := proc.AllThreads(pid) // none if it has exited
	for _, thread := range threads {
		if stat, err := thread.Stat(); err == nil && (stat.State == "R" || stat.State == "D") {
			return true
		}
	}
	return false
}
