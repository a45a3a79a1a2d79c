package wire

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/usage"
)

// Views hold only what the user may see. Their collections are maps by ID, which keeps patches small; the page sorts
// them. Can lists the actions that the user may take, "shell" included. The view "explain/SERVICE" is a
// cluster.Explanation, and "config/NAME" a [File].
//
// A page polls the views that wait for other nodes, so that they hold up no stream: "requests" and "requests/SERVICE",
// a shoalapi.Requests; "canary/SERVICE", a cluster.CanaryProgress or null; and [Progress]. For operators there are
// also "values/STACK", a shoalapi.Variables; "deploy-key/STACK", a shoalapi.DeployKey; and
// "build-log/STACK/ATTEMPT/OFFSET", a shoalapi.FollowLog.

// Status is the view "status". It works on any host; the other views need a manager.
type Status struct {
	Host    string
	Version string
	User    string // empty under `shoal console`
	Roles   string
	Admin   bool
	// HasPassword is true if the user signed in with one.
	HasPassword bool `json:",omitempty"`
	// Unavailable explains why this host cannot show a swarm, and what to do.
	Unavailable string `json:",omitempty"`
	// NoLeaderSince is set while the views may be out of date and actions fail.
	NoLeaderSince time.Time `json:",omitzero"`

	Managers, Nodes, NodesDown int
	Services, ServicesShort    int
	Alerts                     int // firing and not silenced
	Problems                   int // as on the overview
}

// Overview is the view "overview", which also serves the lists of stacks and nodes.
type Overview struct {
	Problems     []Problem // worst first
	MoreProblems int       // left out of Problems
	Nodes        map[string]NodeRow
	Services     map[string]ServiceRow
	Stacks       map[string]StackState `json:",omitempty"` // of those that have services
	Followed     []string              `json:",omitempty"` // the stacks that follow Git, which may have no service yet
	Parents      map[string]string     `json:",omitempty"` // by the stack of each preview
	Can          []string              // "deploy", for a new stack
}

// StackState is the verdict on a stack.
type StackState struct {
	State    string // that of the service which says most about the stack
	Services int    // how many are in that state
}

// Problem is something that needs a person.
type Problem struct {
	Level string // critical or warning
	Kind  string // service, node, sites, volumes, images or swarm
	Name  string // the argument of that kind's view, or what to look for in its list
	What  string
	Why   string
	Since time.Time `json:",omitzero"`
}

// Load is current usage. A value that is not measured is absent.
type Load struct {
	CPU    *usage.Value `json:",omitempty"` // cores
	Memory *usage.Value `json:",omitempty"` // bytes
	Disk   *usage.Value `json:",omitempty"` // bytes, of nodes
}

// NodeRow summarizes a node.
type NodeRow struct {
	ID, Name     string
	Role         string // manager or worker
	Leader       bool   `json:",omitempty"`
	State        string // ready, down, unknown or disconnected
	Availability string // active, pause or drain
	// Drain is set for a drained node that is not down: "draining" while tasks or volumes leave it, "holds data" if
	// volumes stay, and "drained" once it can be switched off.
	Drain      string `json:",omitempty"`
	Address    string
	Version    string
	Cores      float64
	MemorySize int64
	DiskSize   int64 `json:",omitempty"` // without the space reserved for root
	DiskFull   bool  `json:",omitempty"`
	// These count tasks. Failed counts the slots whose last task failed here, until its successor runs.
	Running, Starting, Failed int
	Load
}

// ServiceRow summarizes a service.
type ServiceRow struct {
	ID, Name string
	Stack    string
	Mode     string // replicated, global, replicated-job or global-job
	// State is the word of the service's verdict, or "warning" for one that is up and has another problem.
	State            string
	IsStopped        bool `json:",omitempty"` // it is replicated, and has no replicas
	Running, Desired int
	Image            string    // without the digest
	Ports            []string  `json:",omitempty"` // such as "8080:80/tcp"
	URLs             []string  `json:",omitempty"` // of the host names in its labels
	Restarts         *Restarts `json:",omitempty"`
	Load
}

// Restarts describes the slot of a service that has failed most often in the last 10 minutes, and at least twice.
type Restarts struct {
	Count   int
	AtLeast bool   `json:",omitempty"` // the task history is too short to count all
	Error   string // of the latest failure
	At      time.Time
}

// TaskRow summarizes a task. Its usage comes from /api/metrics?of=tasks.
type TaskRow struct {
	ID, Name     string // SERVICE.SLOT
	Service      string
	Slot         int
	Node, NodeID string
	Canary       bool   `json:",omitempty"`
	Current      bool   // false for an earlier task
	State        string // Docker's task states, or "unknown" while its node is down
	Since        time.Time
	Image        string
	Error        string `json:",omitempty"`
	ExitCode     *int   `json:",omitempty"`
}

// TaskList holds a limited number of tasks, preferring tasks that should run and do not.
type TaskList struct {
	Tasks     map[string]TaskRow
	MoreTasks int // left out
}

// Setting is one line of a spec, in the notation of [Field].
type Setting struct{ Path, Value string }

// Service is the view "service/NAME".
type Service struct {
	ServiceRow
	TaskList
	Findings    []cluster.Finding `json:",omitempty"`
	Problems    []Problem
	UpdatedAt   time.Time
	Update      string      // the state of the latest update, as a phrase
	Deploys     []time.Time // to mark in graphs
	MemoryLimit int64       // of one task; 0 means none
	CPULimit    float64
	Settings    []Setting
	Can         []string
	Routed      bool   `json:",omitempty"` // the edge counts its requests
	Trial       *Trial `json:",omitempty"`
	// Addresses lists where its published ports answer. Those that are usual for HTTP are URLs.
	Addresses []string `json:",omitempty"`
}

// Trial describes canaries that await their promotion. Their counts are in the view "canary/SERVICE".
type Trial struct {
	StartedAt time.Time
	Tasks     int
	Share     float64 // of the requests
	Image     string  // without the digest
}

// Task is the view "task/ID".
type Task struct {
	TaskRow
	Stack       string
	CreatedAt   time.Time
	ContainerID string
	Addresses   []string
	MemoryLimit int64
	CPULimit    float64
	Can         []string
}

// Node is the view "node/ID". A unique name also works.
type Node struct {
	NodeRow
	TaskList
	Problems []Problem
	Platform string
	Labels   map[string]string
	Can      []string
	// CertifiedUntil is when the node's certificate expires, if it has reported that.
	CertifiedUntil time.Time `json:",omitzero"`
}

// Join is the view "join", for admins: the commands that add a node.
type Join struct{ Worker, Manager string }

// Stack is the view "stack/NAME".
type Stack struct {
	Name                       string
	Verdict                    *StackState `json:",omitempty"` // nil without services
	Services                   map[string]ServiceRow
	Problems                   []Problem
	Networks, Secrets, Configs []string
	Revisions                  []Revision // newest first
	// Unmigrated and Reminders are those of [shoalapi.Stack].
	Unmigrated, Reminders []string `json:",omitempty"`
	// Timeline is that of [shoalapi.Stack], oldest first.
	Timeline []shoalapi.TimelineEntry `json:",omitempty"`
	// Stages are those of the latest revision, until it is live.
	Stages []shoalapi.Stage `json:",omitempty"`
	// Operations lists the starts, stops, restarts and removals that are under way, or have lately failed.
	Operations []Operation `json:",omitempty"`
	// Behind holds the services that run an earlier revision than the latest, with its number.
	Behind map[string]int `json:",omitempty"`
	// Changed names the services that were changed by hand since their revision.
	Changed []string `json:",omitempty"`
	Follow  *Follow  `json:",omitempty"`
	Policy  *Policy  `json:",omitempty"`
	// IsProtected is set by `shoal stack protect`.
	IsProtected bool          `json:",omitempty"`
	Variables   []VariableRow `json:",omitempty"`
	// Unstored lists the variables whose values only the client of the last live revision had.
	Unstored []cluster.VariableID `json:",omitempty"`
	// Addresses holds [Service.Addresses] by the service's name.
	Addresses map[string][]string `json:",omitempty"`
	// Maintenance is also set while it is off, if the stack has had one.
	Maintenance *shoalapi.StackMaintenance `json:",omitempty"`
	// Parent is set if the stack is a preview. Previews then has only itself.
	Parent   string         `json:",omitempty"`
	Previews []StackPreview `json:",omitempty"`
	Can      []string
}

// Operation describes a [cluster.Operation].
type Operation struct {
	Action    cluster.OperationAction
	CreatedAt time.Time
	HasFailed bool `json:",omitempty"`
	// Failure says why. Viewers do not get it.
	Failure string `json:",omitempty"`
}

// VariableRow describes a stored variable, without its value.
type VariableRow struct {
	cluster.VariableID
	ChangedBy string
	ChangedAt time.Time
}

// StackPreview describes a preview of a stack.
type StackPreview struct {
	Stack, State string
	Problem      string `json:",omitempty"`
	URLs         []string
	HasData      bool
	EndsAt       time.Time
}

// Policy describes a stack's policy. Used is what all its stacks count against the totals, and Own this one's share.
type Policy struct {
	Spec      cluster.PolicySpec
	Used, Own cluster.Amounts
	// Outside has a line for each service of the stack that is not under the policy yet.
	Outside []string `json:",omitempty"`
}

// Follow describes the Git repository that a stack follows. It holds no credential.
type Follow struct {
	Source   string // URL#REF
	Owner    string // who set it up
	Unfenced bool   `json:",omitempty"`
	// Tried is about the last commit that was tried, and Changed about the last that changed the stack.
	Tried, Changed cluster.FollowResult
	// Stopped says why no commit is deployed any more, and Unreachable why the repository cannot be read.
	Stopped     string    `json:",omitempty"`
	Unreachable string    `json:",omitempty"`
	Attempts    []Attempt `json:",omitempty"` // newest first

	// Viewers do not get the fields below. Except for Spec, they are as in [cluster.FollowStatus].
	Spec                                 *cluster.FollowSpec `json:",omitempty"`
	HostKey, OfferedHostKey, ReportError string              `json:",omitempty"`
}

// Attempt holds what the page shows of a [cluster.FollowAttempt].
type Attempt struct {
	ID                           string
	StartedAt                    time.Time
	Result                       cluster.FollowResult
	MissingVariables, NeedsAllow []string `json:",omitempty"`
}

// Revision summarizes a deploy of a stack.
type Revision struct {
	Number    int
	Summary   string // how it differs from the one before, such as "shop_api to api:3.5"
	CreatedAt time.Time
	Who       string `json:",omitempty"` // as long as the activity has the deploy
	// Commit is set for a deploy from Git.
	Commit *cluster.Commit `json:",omitempty"`

	// These are as in [cluster.Outcome].
	State                         cluster.RevisionState
	Origin, Reason                string   `json:",omitempty"`
	WasLive, WasWritten, WentBack bool     `json:",omitempty"`
	Warnings                      []string `json:",omitempty"`
}

// RevisionChanges is the view "changes/STACK/REVISION": how the revision differs from the revision Previous.
type RevisionChanges struct {
	Previous int
	Changes  []Change
}

// Source is the view "source/STACK" or "source/STACK/REVISION": the files for the editor. There are none if the stack
// is new, or was deployed by Docker's client or from standard input.
type Source struct {
	Revision int
	Latest   int // the stack's newest revision
	Files    []File
	// Attachments are the Compose files that Files include or extend.
	Attachments []File `json:",omitempty"`
}

// Activity is the view "activity" or "activity/STACK".
type Activity struct {
	Entries []ActivityEntry // the latest, newest first
}

// ActivityEntry is a user's change or, without Who, an event.
type ActivityEntry struct {
	At    time.Time
	Who   string `json:",omitempty"`
	Kind  string // such as service or node
	Name  string
	Stack string `json:",omitempty"`
	What  string
}
