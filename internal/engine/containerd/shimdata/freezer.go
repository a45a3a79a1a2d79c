package shimdata

import (
	"time"

	"golang.org/x/sys/unix"
)

// FreezerService is the shim's ttrpc service that freezes containers by deadlines, which hold without the daemon. Its
// methods take an UpdateTaskRequest with the annotations below. Older shims lack it.
const FreezerService = "shoal.Freezer"

// The methods of [FreezerService].
const (
	MethodFreeze = "Freeze" // freezes the container until the deadline
	MethodThaw   = "Thaw"   // ends that early, and fails if it had already ended
	MethodLease  = "Lease"  // freezes it from the deadline on; a deadline of 0 removes the volume's lease
)

// The annotations of a request to [FreezerService].
const (
	AnnotationDeadline = "deadline" // an [Uptime], as a duration
	AnnotationVolume   = "volume"
)

// Uptime reads a clock that all processes share, that cannot be set, and that runs on while the machine is suspended.
func Uptime() time.Duration {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts) // fails only for an unknown clock
	return time.Duration(ts.Nano())
}
