package diskbudget

import "slices"

// Hysteresis is how many percentage points below the limit the usage must fall before a full node takes tasks again.
const Hysteresis = 5

// Budget is a node's shares and thresholds, after daemon.json has been applied.
type Budget struct {
	Shares
	CleanupPercent int // 0 turns all steps off
	FullPercent    int // 0 means that the node is never full
}

// State is what a budget decides on.
type State struct {
	Disk
	WasFull bool // the node takes no tasks at present
	// NextBackup is the room that the largest scheduled backup will need, and Request the room that is needed now.
	NextBackup, Request Amount
}

// Step is a kind of data that Shoal may delete to make room. Users' data is not among them.
type Step int

// The steps, from the smallest loss to the largest.
const (
	OldImages          Step = iota // no service or revision names them
	IdleBuildCache                 // unused for a day
	BuildCache                     // all that no running build uses
	UnpackedImages                 // the node keeps their compressed layers
	IdleImages                     // unused for a day; a rollback would have to fetch them again
	UnusedImages                   // the same, but used more recently
	DefaultCheckpoints             // those of volumes without a label, the oldest first
	RetainedLogs                   // down to a tenth of their share
	EndedContainers                // of tasks that were replaced at least twice
)

// Steps returns all steps in the order in which they are taken.
func Steps() []Step {
	return []Step{
		OldImages, IdleBuildCache, BuildCache, UnpackedImages, IdleImages, UnusedImages, DefaultCheckpoints,
		RetainedLogs, EndedContainers,
	}
}

// IsDue reports whether a step should delete more. The caller measures the disk again after each deletion.
func (b Budget) IsDue(step Step, s State) bool {
	if b.CleanupPercent == 0 {
		return false
	}

	isShort := b.IsShort(s)
	isAboveCleanup := s.Percent() > b.CleanupPercent
	isRequested := b.lacksRoomFor(s.Request, s.Disk)

	switch step {
	case OldImages, IdleBuildCache:
		return isShort || isAboveCleanup || isRequested || b.lacksRoomFor(s.NextBackup, s.Disk)
	case BuildCache, UnpackedImages:
		return isShort || isRequested
	case IdleImages: // a registry may have lost them, so no request takes them
		return isShort || isAboveCleanup
	case UnusedImages:
		return isShort
	case RetainedLogs:
		// Logs cannot be made again, so a request takes them only if their share could close the gap.
		room := s.Room(b.FullPercent)
		room.Bytes += b.RetainedLogs
		return isAboveCleanup || (isRequested && room.Covers(s.Request))
	case DefaultCheckpoints, EndedContainers: // a deploy has announced the checkpoints, so no request takes them
		return b.IsFull(s)
	}
	return false
}

// lacksRoomFor reports whether need does not fit now, but would fit on the empty disk.
func (b Budget) lacksRoomFor(need Amount, d Disk) bool {
	empty := Disk{Free: Amount{Bytes: d.Used.Bytes + d.Free.Bytes, Inodes: d.Used.Inodes + d.Free.Inodes}}
	return !d.Room(b.FullPercent).Covers(need) && empty.Room(b.FullPercent).Covers(need)
}

// IsFull reports whether the node must refuse new tasks.
func (b Budget) IsFull(s State) bool {
	limit := b.FullPercent
	if builds, ok := b.buildPercent(s.Size); ok && builds < 90 { // the headroom is over a tenth of this small disk
		limit = min(limit, builds)
	}
	if s.WasFull {
		limit -= Hysteresis
	}

	return b.FullPercent > 0 && s.Percent() > limit
}

// IsShort reports whether the disk is full, or builds will soon be refused.
func (b Budget) IsShort(s State) bool {
	builds, ok := b.buildPercent(s.Size)
	stopsBuildsSoon := ok && b.FullPercent > 0 && s.Percent() > builds-Hysteresis
	return stopsBuildsSoon || b.IsFull(s)
}

// buildPercent returns the usage above which only the headroom is left, or false for a disk too small to build on.
func (b Budget) buildPercent(size int64) (int, bool) {
	if size == 0 || size < 2*b.Headroom {
		return 0, false
	}
	return int(100 * (size - b.Headroom) / size), true
}

// MaxOldImages limits the number of old images. It bounds their inodes, and the layers that they share with each other.
const MaxOldImages = 10

// CountExcessImages returns how many old images exceed their share. sizes has their unshared bytes, oldest first.
func (b Budget) CountExcessImages(sizes []int64) int {
	var total int64
	for i, size := range slices.Backward(sizes) {
		total += size
		if total > b.OldImages || len(sizes)-i > MaxOldImages {
			return i + 1
		}
	}
	return 0
}

// FairLimit returns the largest size to which the largest consumers must shrink so that all together fit into share.
// A consumer with less than an equal part of the share never loses anything.
func FairLimit(sizes []int64, share int64) int64 {
	left := share
	for i, size := range slices.Sorted(slices.Values(sizes)) {
		if equalPart := left / int64(len(sizes)-i); size > equalPart {
			return equalPart
		}
		left -= size
	}
	return share
}
