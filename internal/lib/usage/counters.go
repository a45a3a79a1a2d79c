package usage

import (
	"math"
	"time"
)

// Counter is an index into [Counters].
type Counter int

// The counters up to PressureSeconds only grow, unless they are reset. The others are current amounts.
const (
	CPUSeconds Counter = iota // busy, in any mode
	UserSeconds
	SystemSeconds
	IdleSeconds
	IOWaitSeconds
	StealSeconds
	Periods
	ThrottledPeriods
	OOMKills
	ReceivedBytes
	SentBytes
	ReadBytes
	WrittenBytes
	OpenedConnections
	PressureSeconds

	MemoryBytes
	OwnMemoryBytes   // a task's memory without any cache that the kernel can take back
	MemoryLimitBytes // a task's limit, or a node's memory
	AvailableBytes
	CacheBytes
	SwapBytes
	ProcessCount
	DiskSizeBytes
	DiskUsedBytes
	DiskFreeBytes
	UsedInodes
	numCounters
)

// Counters holds what the kernel has counted for a task or a node.
type Counters [numCounters]float64

// EmptyCounters returns counters of which none was read.
func EmptyCounters() (c Counters) {
	for i := range c {
		c[i] = math.NaN()
	}
	return c
}

// Add adds n to a counter, which starts at 0 if it was not read before.
func (c *Counters) Add(which Counter, n uint64) {
	if math.IsNaN(c[which]) {
		c[which] = 0
	}
	c[which] += float64(n)
}

// Sample holds counters with the monotonic time at which they were read.
type Sample struct {
	At       time.Time
	Counters Counters
}

// Growth returns how much a counter has grown since prev. It is unknown if prev is the zero Sample, or if the counter
// has fallen, as when an interface is gone.
func (s *Sample) Growth(prev *Sample, c Counter) Value {
	now, before := s.Counters[c], prev.Counters[c]
	switch {
	case prev.At.IsZero():
		return Unknown()
	case now >= before:
		return Value(now - before)
	case c == OpenedConnections && now < before: // it restarts whenever the rules are rewritten
		return Value(now)
	}

	return Unknown()
}

// RowSince returns the current amounts, and the rates since prev.
func (s *Sample) RowSince(prev *Sample) Row {
	seconds := Value(s.At.Sub(prev.At).Seconds())
	rate := func(c Counter) Value { return s.Growth(prev, c) / seconds }
	amount := func(c Counter) Value { return Value(s.Counters[c]) }

	r := EmptyRow()
	r[CPU] = rate(CPUSeconds)
	r[IOWait] = rate(IOWaitSeconds)
	r[Steal] = rate(StealSeconds)
	r[Pressure] = rate(PressureSeconds)
	r[Received] = rate(ReceivedBytes)
	r[Sent] = rate(SentBytes)
	r[Read] = rate(ReadBytes)
	r[Written] = rate(WrittenBytes)
	r[Connections] = rate(OpenedConnections)
	r[Throttled] = s.Growth(prev, ThrottledPeriods) / max(s.Growth(prev, Periods), 1)

	r[Memory] = amount(MemoryBytes)
	r[Cache] = amount(CacheBytes)
	r[Swap] = amount(SwapBytes)
	r[Processes] = amount(ProcessCount)
	r[Disk] = amount(DiskUsedBytes)
	r[Inodes] = amount(UsedInodes)

	r[CPUPeak] = r[CPU]
	r[MemoryPeak] = r[Memory]
	r[LimitPeak] = r[Memory] / amount(MemoryLimitBytes)
	return r
}
