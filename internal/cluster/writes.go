package cluster

import "time"

// MaxChangedFiles is how many changed files a node names for one task.
const MaxChangedFiles = 3

// Writes is what a node has found changed in a task's writable volumes since the task's start. A node looks only if
// [Readiness.ReportsWrites] is set.
type Writes struct {
	// Volumes holds the sources, as the task's spec has them, of the mounts in which something has changed. It also has
	// those that the node could not scan.
	Volumes []string `json:",omitempty"`
	// Appended holds those of Volumes in which the node has proved that nothing but text was appended.
	Appended []string `json:",omitempty"`
	// Files holds the paths in the container of some changed files.
	Files []string `json:",omitempty"`
	// IsFinal means that the container had stopped before the scan began.
	IsFinal bool `json:",omitempty"`

	// IsUnvisited means that the container has accepted no TCP connection, and that nobody has run a command in it or
	// copied a file into it. It is false if the node cannot tell.
	IsUnvisited bool `json:",omitempty"`
	// HasConnected means that the container has opened a TCP connection or has a Unix socket in a mount, over which it
	// may have fetched work.
	HasConnected bool `json:",omitempty"`
	// HasNotConnected means that the opposite is known. Neither is set if the node cannot tell.
	HasNotConnected bool `json:",omitempty"`
}

// WriteCheck is the phase between the failure of a revision and its undo. It finds out whether the tasks that still run
// a new program have changed their volumes.
type WriteCheck struct {
	// Service and Reason are those of the failure.
	Service string `json:",omitempty"`
	Reason  string
	// Services holds the IDs of the services whose tasks are asked for a scan.
	Services []string
	AskedAt  time.Time
	// Stopping holds the IDs of those services whose tasks had changed nothing. Their tasks stop and are scanned again,
	// and no further task starts.
	Stopping []string `json:",omitempty"`
	// StoppingAt is zero until the first scans are over.
	StoppingAt time.Time `json:"StoppingAt,omitzero"`
}

// ActiveWriteCheck returns the check of the stack's rollout, or nil. The stack may be nil.
func (s *Stack) ActiveWriteCheck() *WriteCheck {
	if s == nil || !s.IsRollingOut() {
		return nil
	}
	return s.Rollout.WriteCheck
}
