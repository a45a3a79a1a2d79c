package engine

import "time"

// Activity is what a container's main process and its descendants have done since the container's start. Health checks
// and other execs do not count.
type Activity struct {
	CPUTime time.Duration
	// DiskBytes counts what the processes have read from storage, and what they have written to files.
	DiskBytes uint64
	// WrittenBytes counts only the latter. Sockets, pipes and a tmpfs do not count.
	WrittenBytes uint64
	// IsRunnable means that a thread is running right now, or waits for a CPU or a disk. On an overloaded host, a busy
	// program gets little CPU time.
	IsRunnable bool
}
