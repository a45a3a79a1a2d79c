// Package usage defines what is measured of tasks, services and nodes, and the messages that carry the values.
//
// It turns the kernel's counters into rates, and adds tasks up to services. It reads no clock and no file. A value
// that was not measured is NaN, never 0.
package usage

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"
)

// Interval is the time between two measurements. Nodes measure at its multiples in swarm time.
const Interval = 10 * time.Second

// NextRound returns when to measure next. It is never imminent, so that a clock that runs slow repeats no round.
func NextRound(now time.Time) time.Time {
	return now.Add(Interval / 5).Truncate(Interval).Add(Interval)
}

// Measure is an index into a [Row]. Only its name is stable across versions.
type Measure int

// Over a span of time, the measures before CPUPeak are means and the others are maxima. The [RequestMeasures] are
// neither: they follow from the sum of the counts.
const (
	CPU            Measure = iota // cores
	Memory                        // bytes, without reclaimable cache
	Cache                         // bytes
	Swap                          // bytes
	Throttled                     // share of scheduler periods
	Processes                     // including threads
	Received                      // bytes/s
	Sent                          // bytes/s
	Read                          // bytes/s
	Written                       // bytes/s
	Connections                   // new ones per second, through the routing mesh
	TaskCount                     // tasks that were measured
	IOWait                        // cores
	Steal                         // cores
	Disk                          // bytes in use on the data root's file system
	Inodes                        // in use on it
	Pressure                      // share of time in which a process waited for memory
	RequestRate                   // responses of the edge per second
	ErrorShare                    // of those responses
	P50                           // seconds within which half of the requests got their response's header
	P95                           // the same for 95 %
	P99                           // the same for 99 %
	CPUPeak                       // of CPU
	MemoryPeak                    // of Memory
	TaskCPUPeak                   // of a service's busiest task
	TaskMemoryPeak                // of a service's largest task
	LimitPeak                     // share of its memory limit that a task used
	numMeasures
)

var measureNames = [numMeasures]string{
	"cpu", "memory", "cache", "swap", "throttled", "processes", "received", "sent", "read", "written", "connections",
	"tasks", "iowait", "steal", "disk", "inodes", "pressure", "requests", "error_share", "p50", "p95", "p99",
	"cpu_peak", "memory_peak", "task_cpu_peak", "task_memory_peak", "limit_peak",
}

// String returns the measure's name in the API.
func (m Measure) String() string { return measureNames[m] }

func (m Measure) isPeak() bool { return m >= CPUPeak }

// Value is a measured value, or NaN, which is null in JSON.
type Value float32

// maxValue is beyond any real measurement, and low enough for sums to stay finite.
const maxValue = 1e24

// Unknown returns the value of something that was not measured.
func Unknown() Value { return Value(math.NaN()) }

// Known reports whether v was measured.
func (v Value) Known() bool { return v >= 0 && v <= maxValue }

// MarshalJSON implements [json.Marshaler].
func (v Value) MarshalJSON() ([]byte, error) {
	if !v.Known() {
		return []byte("null"), nil
	}
	return strconv.AppendFloat(nil, float64(v), 'g', -1, 32), nil
}

// UnmarshalJSON implements [json.Unmarshaler].
func (v *Value) UnmarshalJSON(data []byte) error {
	if string(data) == "null" {
		*v = Unknown()
		return nil
	}

	f, err := strconv.ParseFloat(string(data), 32)
	if err != nil || !Value(f).Known() {
		return fmt.Errorf("%.40q is not a measured value", data)
	}

	*v = Value(f)
	return nil
}

// Row holds the values of one task, service or node. In JSON it is an object of the known values, by name.
type Row [numMeasures]Value

// EmptyRow returns a row in which nothing was measured.
func EmptyRow() (r Row) {
	for m := range r {
		r[m] = Unknown()
	}
	return r
}

// MarshalJSON implements [json.Marshaler].
func (r Row) MarshalJSON() ([]byte, error) {
	known := map[string]float32{}
	for m, v := range r {
		if v.Known() {
			known[measureNames[m]] = float32(v)
		}
	}
	return json.Marshal(known)
}

// UnmarshalJSON implements [json.Unmarshaler]. It skips the measures of newer versions.
func (r *Row) UnmarshalJSON(data []byte) error {
	var known map[string]Value
	if err := json.Unmarshal(data, &known); err != nil {
		return err
	}

	*r = EmptyRow()
	for name, v := range known {
		if m := slices.Index(measureNames[:], name); m >= 0 {
			r[m] = v
		}
	}

	return nil
}

// Accumulator combines rows. Its zero value is empty.
type Accumulator struct {
	total  [numMeasures]float64 // the weighted sum, or the maximum of a peak
	weight [numMeasures]uint32
}

// Add adds a row that stands for the given number of measurements.
func (a *Accumulator) Add(r *Row, weight uint32) {
	for m := range numMeasures {
		if !r[m].Known() {
			continue
		}

		a.weight[m] += weight
		if m.isPeak() {
			a.total[m] = max(a.total[m], float64(r[m]))
		} else {
			a.total[m] += float64(r[m]) * float64(weight)
		}
	}
}

// Mean combines rows of different times.
func (a *Accumulator) Mean() Row {
	r := a.sum()
	for m := range CPUPeak {
		if a.weight[m] > 1 {
			r[m] = Value(a.total[m] / float64(a.weight[m]))
		}
	}
	return r
}

// sum combines rows of the same time.
func (a *Accumulator) sum() (r Row) {
	for m := range r {
		r[m] = Value(a.total[m])
		if a.weight[m] == 0 {
			r[m] = Unknown()
		}
	}
	return r
}
