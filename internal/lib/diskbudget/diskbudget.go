// Package diskbudget divides a node's disk among the things that Shoal stores on its own, and decides what to delete
// when space or inodes run short. Apart from [Measure] and [Count], it does no I/O.
// See docs/internals/design/disk-and-memory.md.
//
// Each consumer has a share of the disk, which it enforces all the time ([SharesOf]). Users' data has no share and may
// take the whole disk, so the consumers also give way under pressure, in the order of [Steps].
package diskbudget

import "cmp"

const (
	mib = 1 << 20
	gib = 1 << 30
)

// Amount is an amount of a file system's two resources.
type Amount struct{ Bytes, Inodes int64 }

// Covers reports whether a is enough for need. A resource that is not needed may be overdrawn.
func (a Amount) Covers(need Amount) bool {
	hasBytes := need.Bytes <= 0 || a.Bytes >= need.Bytes
	hasInodes := need.Inodes <= 0 || a.Inodes >= need.Inodes
	return hasBytes && hasInodes
}

// ForCopy returns the room that a copy of data needs. The data may grow while it is copied.
func ForCopy(data Amount) Amount {
	return Amount{Bytes: data.Bytes + data.Bytes/5, Inodes: data.Inodes + data.Inodes/5}
}

// Disk is the state of a file system. As in df, the blocks reserved for root are neither used nor free. A file system
// without a fixed number of inodes, such as btrfs, has zero used and zero free inodes.
type Disk struct {
	Size       int64 // bytes, with the reserved blocks
	Used, Free Amount
}

// Percent returns the usage of bytes or of inodes, whichever is higher. It rounds up, as df does.
func (d Disk) Percent() int {
	return max(percent(d.Used.Bytes, d.Free.Bytes), percent(d.Used.Inodes, d.Free.Inodes))
}

func percent(used, free int64) int {
	total := used + free
	if total <= 0 {
		return 0
	}
	return int((used*100 + total - 1) / total)
}

// unlimited is more than any disk has, and small enough to calculate percentages with.
const unlimited = 1 << 55

// Room returns what can be written until the disk is fullPercent full, where 0 means 100. It is negative beyond that.
func (d Disk) Room(fullPercent int) Amount {
	left := func(used, free int64) int64 { return (used+free)*int64(cmp.Or(fullPercent, 100))/100 - used }

	room := Amount{Bytes: left(d.Used.Bytes, d.Free.Bytes), Inodes: unlimited}
	if d.Used.Inodes+d.Free.Inodes > 0 {
		room.Inodes = left(d.Used.Inodes, d.Free.Inodes)
	}
	return room
}

// Shares holds each consumer's limit in bytes.
type Shares struct {
	Logs         int64 // of all containers that have no max-size
	RetainedLogs int64 // of removed tasks, with rotated files and access logs
	OldImages    int64 // that no service or revision names
	BuildCache   int64
	History      int64 // of metrics
	EdgeBuffers  int64 // request and response bodies
	Checkpoint   int64 // of each one that no label has asked for
	// Headroom is what builds and pushes must leave free.
	Headroom int64
}

// SharesOf returns the default shares of a disk of size bytes.
func SharesOf(size int64) Shares {
	share := func(percent, least, most int64) int64 { return min(max(size*percent/100, least), most) }

	return Shares{
		Logs:         share(5, mib, unlimited),
		RetainedLogs: share(5, mib, 10*gib),
		OldImages:    share(5, mib, 10*gib),
		BuildCache:   share(10, mib, 10*gib),
		History:      share(5, mib, gib),
		EdgeBuffers:  share(5, mib, gib),
		Checkpoint:   share(10, mib, unlimited),
		Headroom:     share(5, 256*mib, 2*gib),
	}
}
