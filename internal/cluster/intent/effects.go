package intent

// Effects is a row of the table: what an intent means for each of its readers. ARCHITECTURE.md shows the table.
type Effects struct {
	// Word is what people see while the service is without trouble.
	Word       string
	Tasks      Tasks
	Visitors   Visitors
	Standby    Standby
	Alerts     Alerts
	Autoscaler Progress
	Canaries   Progress
	Backups    Backups
	Nodes      Nodes
}

// Tasks is what the service planner does with the service's slots.
type Tasks string

// The values of [Tasks].
const (
	TasksRun Tasks = "run"
	// TasksWait means that each slot has a prepared task, which does not start.
	TasksWait Tasks = "prepared"
	// TasksGo means that the slots are emptied.
	TasksGo Tasks = "removed"
)

// Visitors is what happens to a request or a connection when Shoal has stopped the last ready task. The service's gap
// says how long it waits, and whether it does in the stack's compatibility mode.
type Visitors string

// The values of [Visitors].
const (
	VisitorsFail Visitors = "fail"
	VisitorsWait Visitors = "wait"
	// VisitorsWake means that they wait, and wake the stack.
	VisitorsWake Visitors = "wake it"
	// VisitorsSeePage means that the edge answers with the maintenance page. Connections to a port wait.
	VisitorsSeePage Visitors = "see a page"
)

// Standby is what a standby cluster does while the service runs no task.
type Standby string

// The values of [Standby].
const (
	StandbyTakesOver Standby = "takes over"
	// StandbyStaysOut means that the standby waits, while another active cluster may get the visitors.
	StandbyStaysOut Standby = "stays out"
	// StandbySeesService means that this cluster keeps its addresses in DNS, because only a request ends the outage.
	StandbySeesService Standby = "sees it serve"
)

// Alerts is whether missing tasks raise an alert, and make the service count as down.
type Alerts string

// The values of [Alerts].
const (
	AlertsFire Alerts = "fire"
	// AlertsFireIfLate means that they wait until a task has failed, or its start is late.
	AlertsFireIfLate Alerts = "if late"
	AlertsSilent     Alerts = "silent"
)

// Progress is whether the autoscaler acts on the service's load, or whether the time of its canaries counts.
type Progress string

// The values of [Progress].
const (
	GoOn  Progress = "go on"
	Pause Progress = "pause"
)

// Backups is when a backup runs the service's dump hook.
type Backups string

// The values of [Backups].
const (
	BackupsOnTime Backups = "on time"
	// BackupsAfterUse means that the stack wakes for the hook, if it has been used since the last backup.
	BackupsAfterUse Backups = "after use"
)

// Nodes is what a command that empties or restarts a node waits for, before it counts the service's task as back.
type Nodes string

// The values of [Nodes].
const (
	NodesAwaitRun Nodes = "running"
	// NodesAwaitPreparation means that the task needs a node and a container, and will not start.
	NodesAwaitPreparation Nodes = "prepared"
	NodesAwaitNothing     Nodes = "nothing"
)

// Reasons lists the rows of the table, from the most usual to the rarest.
var Reasons = []Reason{
	Serving, InMaintenance, Replacing, WaitingForHooks, Rebooting, MovingData,
	Waking, Asleep, FallingAsleep, Stopped, CheckingWrites, Restoring,
}

// The rows have no field names, so that a new column does not compile until each row has its cell.
var table = map[Reason]Effects{
	Serving: {"up",
		TasksRun, VisitorsWait, StandbyTakesOver, AlertsFire, GoOn, GoOn, BackupsOnTime, NodesAwaitRun},
	InMaintenance: {"in maintenance",
		TasksRun, VisitorsSeePage, StandbyStaysOut, AlertsFire, GoOn, GoOn, BackupsOnTime, NodesAwaitRun},
	Replacing: {"starting",
		TasksRun, VisitorsWait, StandbyStaysOut, AlertsFireIfLate, GoOn, GoOn, BackupsOnTime, NodesAwaitRun},
	WaitingForHooks: {"waiting",
		TasksRun, VisitorsWait, StandbyStaysOut, AlertsFireIfLate, GoOn, GoOn, BackupsOnTime, NodesAwaitRun},
	Rebooting: {"rebooting",
		TasksRun, VisitorsFail, StandbyStaysOut, AlertsFire, GoOn, Pause, BackupsOnTime, NodesAwaitRun},
	MovingData: {"moving data",
		TasksRun, VisitorsWait, StandbyStaysOut, AlertsSilent, Pause, Pause, BackupsOnTime, NodesAwaitRun},
	Waking: {"waking",
		TasksRun, VisitorsWake, StandbySeesService, AlertsFireIfLate, Pause, Pause, BackupsAfterUse, NodesAwaitRun},
	Asleep: {"asleep",
		TasksWait, VisitorsWake, StandbySeesService, AlertsSilent, Pause, Pause, BackupsAfterUse,
		NodesAwaitPreparation},
	FallingAsleep: {"falling asleep",
		TasksRun, VisitorsWake, StandbySeesService, AlertsFireIfLate, Pause, Pause, BackupsAfterUse, NodesAwaitRun},
	Stopped: {"stopped",
		TasksGo, VisitorsFail, StandbyTakesOver, AlertsSilent, Pause, Pause, BackupsOnTime, NodesAwaitNothing},
	CheckingWrites: {"checking data",
		TasksWait, VisitorsWait, StandbyStaysOut, AlertsSilent, Pause, Pause, BackupsOnTime, NodesAwaitPreparation},
	Restoring: {"restoring",
		TasksGo, VisitorsSeePage, StandbyStaysOut, AlertsSilent, Pause, Pause, BackupsOnTime, NodesAwaitNothing},
}

// Effects returns the reason's row of the table. A reason of a later version gets the row of Serving, and its own name
// as the word.
func (r Reason) Effects() Effects {
	row, isKnown := table[r]
	if !isKnown {
		row = table[Serving]
		row.Word = string(r)
	}
	return row
}

// Effects returns the row of the intent's reason, with two exceptions. An outage with a Trouble mutes nothing. And a
// maintenance keeps its page up and the standby out, whatever else happens to the service.
func (in Intent) Effects() Effects {
	row := in.Reason.Effects()
	if in.Trouble != "" {
		row.Standby, row.Alerts, row.Canaries = StandbyTakesOver, AlertsFire, GoOn
	}

	if in.IsInMaintenance {
		maintenance := table[InMaintenance]
		row.Visitors = maintenance.Visitors
		if row.Standby == StandbyTakesOver {
			row.Standby = maintenance.Standby
		}
	}
	return row
}
