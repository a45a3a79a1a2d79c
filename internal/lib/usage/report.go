package usage

import "time"

// Subject names a task, a service or a node.
type Subject struct {
	ID   string
	Name string // of a task, SERVICE.SLOT
	// The other fields are set where they apply.
	Stack     string `json:",omitempty"`
	Service   string `json:",omitempty"`
	ServiceID string `json:",omitempty"`
	Slot      int    `json:",omitempty"`
	Node      string `json:",omitempty"`
	NodeID    string `json:",omitempty"`
}

// TaskSample holds the counters of a task.
type TaskSample struct {
	Subject
	Sample
}

// Measurement holds the values of a subject over one [Interval].
type Measurement struct {
	Subject
	Row Row
}

// Kill records that the kernel killed a task, or one of its processes, for lack of memory.
type Kill struct {
	Subject
	At       time.Time
	Survived bool `json:",omitempty"` // the task kept running
}

// Round is the result of measuring all tasks of a node.
type Round struct {
	Start time.Time // of the interval, in swarm time
	Tasks []Measurement
	// Kills holds those of the last [KillRepeat], at most [MaxKills], so that a lost report loses none.
	Kills []Kill
}

// The limits of Round.Kills.
const (
	KillRepeat = 10 * time.Minute
	MaxKills   = 64
)

// Report holds the sums that a node sends to its manager after each round.
type Report struct {
	Node        Row
	Services    map[string]Row `json:",omitempty"` // by ID
	Kills       []Kill         `json:",omitempty"`
	HistoryFull bool           `json:",omitempty"` // the node has no room for another series
	Limits      *Limits        `json:",omitempty"`
	Maintenance Maintenance    `json:",omitzero"`
	// Edge is nil unless the node has an edge that counts, and that has responded.
	Edge *EdgeCounts `json:",omitempty"`
}

// Limits says how close a node is to running out of something.
type Limits struct {
	// Disk and Memory are the shares in use, from 0 to 1.
	Disk, Memory Value
	// Inodes is the share of the disk's inodes in use, or 0 if the file system does not count them.
	Inodes    Value     `json:",omitempty"`
	DiskFault DiskFault `json:",omitempty"`
	// NotBefore and NotAfter are those of the node's certificate.
	NotBefore, NotAfter time.Time
}

// Sums adds up simultaneous rows by service ID.
type Sums map[string]*Accumulator

// AddTask adds one task to its service.
func (s Sums) AddTask(t Measurement) {
	t.Row[TaskCount] = 1
	t.Row[TaskCPUPeak] = t.Row[CPU]
	t.Row[TaskMemoryPeak] = t.Row[Memory]
	s.Add(t.ServiceID, t.Row)
}

// Add adds a part of a service, such as one node's sum.
func (s Sums) Add(serviceID string, part Row) {
	if s[serviceID] == nil {
		s[serviceID] = &Accumulator{}
	}
	s[serviceID].Add(&part, 1)
}

// Rows returns the row of each service.
func (s Sums) Rows() map[string]Row {
	out := make(map[string]Row, len(s))
	for id, a := range s {
		sum, row := a.sum(), EmptyRow()
		for _, m := range Services.Measures() {
			row[m] = sum[m]
		}

		row[CPUPeak], row[MemoryPeak] = row[CPU], row[Memory]
		out[id] = row
	}

	return out
}
