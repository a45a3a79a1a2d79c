package cluster

// Finding is one reason why a task or a service does not serve. Programs read Kind, and people read Message.
type Finding struct {
	Kind FindingKind
	// Message continues the name of the service, as in "listens on 127.0.0.1:8000, which is unreachable from outside the
	// container: bind to 0.0.0.0". It names the values involved, and what to do.
	Message string
	// IsOverdue means that the task's node would have stopped it by now, and has left it running: it is past its
	// [ReadyTimeout] and [Task.SurvivesReadyTimeout], or it [Task.IsUnhealthy].
	// For a route, the task has failed it for too long.
	IsOverdue bool `json:",omitempty"`

	// Only the diagnosis of a service sets the remaining fields.

	// TaskID names one of the tasks that the finding is about, if any.
	TaskID string `json:",omitempty"`
	// IsOutdated means that this task has another spec than its service has now, so the finding says nothing about the
	// current spec. WasRolledBack means that the task also belongs to an update that was undone.
	IsOutdated    bool `json:",omitempty"`
	WasRolledBack bool `json:",omitempty"`
}

// FindingKind classifies a [Finding].
type FindingKind string

// The kinds of finding that nodes report.
const (
	FindingLoopback     FindingKind = "loopback"      // the port listens only on an unreachable address
	FindingWrongPort    FindingKind = "wrong-port"    // the program listens, but on other ports
	FindingNotListening FindingKind = "not-listening" // the program listens on no port
	FindingHealthCheck  FindingKind = "health-check"  // the last health check failed
	FindingRoute        FindingKind = "route"         // a route that worked before gives an error, or nothing
	FindingOutOfMemory  FindingKind = "out-of-memory"
	FindingNoProgram    FindingKind = "no-program" // the command is missing from the image, or is not executable
	FindingNoUser       FindingKind = "no-user"    // the user or group is missing from the image
	FindingPlatform     FindingKind = "platform"   // the image was built for another CPU or operating system
	FindingImage        FindingKind = "image"      // the image cannot be pulled
	FindingKilled       FindingKind = "killed"     // the program did not stop within its grace period
	FindingPaused       FindingKind = "paused"     // a user has paused the container of a running task
)

// IsPermanent reports whether every further task with the same spec will fail in the same way, so that waiting is of
// no use.
func (k FindingKind) IsPermanent() bool {
	return k == FindingNoProgram || k == FindingNoUser || k == FindingPlatform
}
