package shoalapi

import (
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

const (
	// PathStack returns a [Stack], which is empty if there is none of that name. With the query brief=1 it leaves out
	// what takes reading the revisions: their sizes and commits, and which of them each service has.
	PathStack Pattern = Prefix + "/stacks/{id}"
	// PathStackRevisions takes the POST of a [Submission], and PathStackRollback that of a [Rollback]. Both return a
	// [Submitted]. In a dry run they make all changes at once, and save no revision.
	PathStackRevisions Pattern = Prefix + "/stacks/{id}/revisions"
	PathStackRollback  Pattern = Prefix + "/stacks/{id}/rollback"
)

// MaxSubmittedData is how many bytes of secrets and configs fit into a [Submission] beside any stack's services. A client
// stores more than that ahead, by Docker's routes, which changes no service.
const MaxSubmittedData = 256 << 10

// Submission is a whole stack. The swarm takes all of it or nothing.
type Submission struct {
	// PlannedOn is the number of the stack's latest revision when the plan was made, or 0 if it had none. If there is
	// another by now, the submission is refused as a conflict. nil accepts any.
	PlannedOn *int `json:",omitempty"`
	// PlannedRunning names the services that were not stopped when the deploy began. If one of them is stopped by now,
	// and would be started, the submission is refused.
	PlannedRunning []string `json:",omitempty"`
	// Mark, if set, is that of the preview which the stack must be.
	Mark string `json:",omitempty"`

	// Networks are created unless the stack has them.
	Networks []network.CreateRequest `json:",omitempty"`
	// Secrets and Configs are created, or get a new version. One without data keeps what it has.
	Secrets  []swarm.SecretSpec `json:",omitempty"`
	Configs  []swarm.ConfigSpec `json:",omitempty"`
	Services []SubmittedService
	// Inline names the secrets and configs that come from a variable or from the text of a Compose file. If a rotation
	// has replaced such a value, the rotated one stays, and the deploy goes on.
	Inline []string `json:",omitempty"`
	// IsWithoutRestart says, by a service's full name, whether its file lacks a restart policy. For a service that is
	// not listed, the stack keeps what it knows.
	IsWithoutRestart map[string]bool `json:",omitempty"`
	// ExternalVolumes names the volumes that must exist already. In the mode compose, the leader looks for them.
	ExternalVolumes []string `json:",omitempty"`
	// Prune removes the stack's other services, except those whose full names are in Keep.
	Prune bool     `json:",omitempty"`
	Keep  []string `json:",omitempty"`

	// EmptySecrets and EmptyConfigs name those without data that are to be empty, and not to keep what they have.
	EmptySecrets []string `json:",omitempty"`
	EmptyConfigs []string `json:",omitempty"`

	// GeneratedSecrets have no data. The swarm creates a value for each that has never had one.
	GeneratedSecrets []swarm.SecretSpec `json:",omitempty"`
	// Variables is kept with the revision. If the stored variables have another number by now, that is a conflict.
	Variables *cluster.VariableUse `json:",omitempty"`
	// VariableChange is stored with the submission, and taken back by its automatic rollback.
	VariableChange *cluster.VariableChange `json:",omitempty"`
	// BasedOn is the number of the revision whose stored files were read again, or 0. Secrets and configs that are not
	// submitted get that revision's versions.
	BasedOn int `json:",omitempty"`

	// ShowLimitations says when the client wants to show [Submitted.Limitations]: "always", "changed" for only if they
	// differ from those shown last, or "" for never.
	ShowLimitations string `json:",omitempty"`

	// OnlyRepeats has the submission refused unless it is the live revision.
	OnlyRepeats bool `json:",omitempty"`
	// IsForCommand means that it only prepares a service for a one-off command. A rollback does not count it as a step.
	IsForCommand bool `json:",omitempty"`
	// RunsJobs runs unchanged jobs again, as Docker's deploy does.
	RunsJobs bool `json:",omitempty"`
	// Named has the full names of the services that the user has named. Those that have ended run again, unless they
	// have a schedule.
	Named []string `json:",omitempty"`
	// Recreates gives new containers also to the services that have not changed: to those of Named, or else to all
	// that have not finished their work. It does not concern jobs.
	Recreates bool `json:",omitempty"`
	// TakesRejected lets a followed tag resolve to a digest that was rolled back.
	TakesRejected bool `json:",omitempty"`
	// Allow names the [DestructiveKinds] that only warn. With OnlyWarns all do, unless the stack is protected.
	Allow     []string `json:",omitempty"`
	OnlyWarns bool     `json:",omitempty"`
	// ListsLosses makes a dry run return refused losses in [Submitted.Findings] instead of failing.
	ListsLosses bool `json:",omitempty"`
	// IsUnfinished marks a dry run before the builds and copies. Its tmpfs mounts may be placeholders for bind mounts.
	IsUnfinished bool `json:",omitempty"`
	// Inputs is nil if the client does not know them. The stack then keeps those of its last deploy.
	Inputs *cluster.Inputs `json:",omitempty"`
	// Project is nil if the stack keeps what it knows. Its Ignored does not count.
	Project *cluster.Project `json:",omitempty"`
	// IsNamedAfterFolder means that the user has not named the stack, so that a renamed folder gives another one.
	IsNamedAfterFolder bool `json:",omitempty"`
	// OmittedFiles names the files of [Stack.Source] that the client has in its folder, but has not read.
	OmittedFiles []string `json:",omitempty"`
	// AddedFiles names the override files that the client has found by itself, and the last deploy has left out.
	AddedFiles []string `json:",omitempty"`
	// MissingFiles has the paths of those [StackSource.IgnoredFiles] that the client's clone has never had.
	MissingFiles []string `json:",omitempty"`

	// These are kept with the revision. Warnings are the client's own.
	Files       []cluster.File  `json:",omitempty"`
	Attachments []cluster.File  `json:",omitempty"`
	Commit      *cluster.Commit `json:",omitempty"`
	Warnings    []string        `json:",omitempty"`
}

// SubmittedService is a service of a [Submission].
type SubmittedService struct {
	// Spec has networks, secrets and configs by name. Its ForceUpdate and the IDs in its references are ignored.
	Spec swarm.ServiceSpec
	// Plain is Spec's template without what this version adds to it. A service that has that one keeps it, so that the
	// additions come only when its tasks are replaced anyway.
	Plain *swarm.TaskSpec `json:",omitempty"`
	// Login is an X-Registry-Auth header.
	Login string `json:",omitempty"`
	// Resolve pins the image to its digest, and gives a spec without platforms those of the image.
	Resolve bool `json:",omitempty"`
	// KeepsTag means that no pull was asked for, so a tag means the image that the stack already has for it.
	KeepsTag bool `json:",omitempty"`
	// HasLiveImage means that the file's image is unchanged, so Spec has that of the service, for its digest. In the mode
	// compose, the swarm takes the live revision's image instead if the service's was changed by hand.
	HasLiveImage bool `json:",omitempty"`
	// SingleFiles has the targets of those mounts of the project's files that are one file. A change there counts as a
	// new setting, unless the file looks like a program.
	SingleFiles []string `json:",omitempty"`
}

// Rollback makes a new revision of an earlier one.
type Rollback struct {
	// To is its number. 0 means the last one before the latest that was live.
	To int `json:",omitempty"`
	// WithVariables holds that revision's files, read with the stored variables of today. Without it, the services get
	// the values that the revision had.
	WithVariables *Submission `json:",omitempty"`
	// IsExact is for comparing, in a dry run: it also restores what a rotation has replaced, and awaited services.
	IsExact bool `json:",omitempty"`
	// Allow and ListsLosses are as in a [Submission].
	Allow       []string `json:",omitempty"`
	ListsLosses bool     `json:",omitempty"`
}

// Submitted describes an accepted [Submission] or [Rollback].
type Submitted struct {
	// Number and ID are those of the revision's [cluster.Outcome]. What equals the latest revision gets no new number.
	Number int
	ID     string
	// IsUnchanged means that nothing was left to do.
	IsUnchanged bool `json:",omitempty"`
	// Versions answers OnlyRepeats with those of the stack's services, by name.
	Versions map[string]uint64 `json:",omitempty"`
	// RolledBackTo is the number that a rollback has chosen.
	RolledBackTo int `json:",omitempty"`
	// Actions has Docker's lines, such as "Creating service shop_web".
	Actions []string `json:",omitempty"`
	Stages  []Stage  `json:",omitempty"`
	// Findings has the plan's notes and warnings, and what the change takes away.
	Findings []PlanFinding `json:",omitempty"`
	// ChangesByHand lists those that the command keeps or undoes.
	ChangesByHand []HandChange `json:",omitempty"`
	// DetachWarnings is for a client that does not wait. One that waits learns the same from the revision's outcome.
	DetachWarnings []string `json:",omitempty"`
	// Checkpointed names the volumes that get a checkpoint first. Unprotected names the written volumes of a revision
	// with a migration, if none of them gets one.
	Checkpointed []string `json:",omitempty"`
	Unprotected  []string `json:",omitempty"`
	// Limitations lists why the stack does not get all promises. ShowsLimitations asks the client to show them,
	// and means that Findings does not repeat them.
	Limitations      []Limitation `json:",omitempty"`
	ShowsLimitations bool         `json:",omitempty"`
	// EvictedCheckpoints has the numbers of the revisions whose checkpoints make room for the new one.
	EvictedCheckpoints []int `json:",omitempty"`
	// SetupJobs lists the finished jobs whose work the change may drop. Findings names them too.
	SetupJobs []SetupJob `json:",omitempty"`
}

// SetupJob is a finished job whose work a server may hold only in its container.
type SetupJob struct {
	// Name and Server are the full names of the two services.
	Name, Server string
}

// Stage is a part of a rollout. A service with steps is in two.
type Stage struct {
	Name     cluster.Stage
	Services []string
	State    string // "waiting", "running", "done", "failed", or "stopped" by a failure elsewhere
}

// Stack is the state of a stack.
type Stack struct {
	// TakesSubmissions is always true. Without it, the client of 0.7.0 would change the services one by one, and never
	// learn that it is refused.
	TakesSubmissions bool
	// SupportsSafeDeploys is always true. Without it, that client's `compose restart` would stop all replicas at once.
	SupportsSafeDeploys bool
	// HasVariables means that a deploy must read [PathStackVariables].
	HasVariables bool `json:",omitempty"`
	// IsProtected is set by a [Protection].
	IsProtected bool `json:",omitempty"`
	// Maintenance is set once the stack has been in maintenance, since the settings outlast that.
	Maintenance *StackMaintenance `json:",omitempty"`
	// Sleep is set if services of the stack may sleep.
	Sleep *StackSleep `json:",omitempty"`
	// DataMark is the last migration that the running code needs. It is zero for a stack without migrations.
	DataMark cluster.DataMark `json:"DataMark,omitzero"`
	// RemovedImages has the images that removed services get again, by service.
	RemovedImages map[string]cluster.TagImage `json:",omitempty"`
	// Unmigrated names the volumes whose restored data is older than that. The next deploy runs the migrations again.
	Unmigrated []string `json:",omitempty"`
	// Reminders lists what waits for a user, such as paused Git deployments or a full disk.
	Reminders []string `json:",omitempty"`
	// ChangesByHand lists those that the next deploy would undo. A brief answer lacks them.
	ChangesByHand []HandChange `json:",omitempty"`
	// Alerts lists those of the stack that fire and are not silenced, the worst first. A brief answer lacks them.
	Alerts []cluster.AlertStatus `json:",omitempty"`

	// Source is what the newest deploy has read that was not rolled back.
	Source StackSource `json:"Source,omitzero"`
	// Project is what the stack remembers of its ./ mounts, also after its removal.
	Project cluster.Project `json:"Project,omitzero"`

	Revisions []StackRevision // oldest first
	// RollbackTarget is the number that a [Rollback] would choose, or 0.
	RollbackTarget int `json:",omitempty"`
	// Checkpoints lists the checkpoints that a [StackRestore] can choose, oldest first.
	Checkpoints []StackCheckpoint `json:",omitempty"`
	// Timeline lists the revisions and the versions of the data, oldest first. A brief answer lacks it.
	Timeline []TimelineEntry `json:",omitempty"`
	// Stages are those of the latest revision, until it is live.
	Stages   []Stage `json:",omitempty"`
	Services []StackService
}

// StackSource names what a deploy has read.
type StackSource struct {
	// Files has the paths of the Compose files, as that deploy's client has named them.
	Files []string `json:",omitempty"`
	// UsesDefaultFiles means that nothing has named those files, so that an override file would have counted.
	UsesDefaultFiles bool `json:",omitempty"`
	// EnvFiles has the files with values for the placeholders, relative to the folder of the first Compose file.
	EnvFiles []string `json:",omitempty"`
	// IgnoredFiles names what Git ignores in the read-only copies of the project's folders, by source.
	IgnoredFiles map[string][]string `json:",omitempty"`
	// Profiles has the profiles that were active.
	Profiles []string `json:",omitempty"`
}

// StackRevision is a line of a stack's history.
type StackRevision struct {
	cluster.Outcome
	CreatedAt       time.Time
	Services, Files int
	Commit          *cluster.Commit `json:",omitempty"`
}

// Outage describes a service that other programs connect to, and that has lost its last ready task in a rollout.
type Outage struct {
	// Length counts from the end of that task.
	Length time.Duration
	// Patience is how much longer the rollout waits at most for a new task to become ready. It is 0 if the rollout does
	// not wait for that, as during its rollback.
	Patience time.Duration `json:",omitempty"`
}

// StackService is the state of a stack's service.
type StackService struct {
	Name string
	ID   string // empty if the rollout has yet to create it
	// Verdict says whether the service is as it should be.
	Verdict *Verdict `json:",omitempty"`
	// State says how far its current spec has come: "up", "starting", "updating" or "failed". Reason says why.
	State  string
	Reason string `json:",omitempty"`
	// Findings says what is wrong with the service, the most telling first.
	Findings []cluster.Finding `json:",omitempty"`
	// EarlyFindings says what tasks are still waiting for whose start is not late yet.
	EarlyFindings []cluster.Finding `json:",omitempty"`
	// IsDown means that the service should serve, and has no task that runs and can be reached, even if it is starting.
	IsDown bool `json:",omitempty"`
	// Outage is set while a rollout has left the service without a ready task.
	Outage *Outage `json:",omitempty"`
	// RequiresSignIn means that the edge admits only visitors who have signed in to the team's console.
	// It is false if everybody can reach a port of the service. HasOpenPaths means that some paths are exempt.
	RequiresSignIn bool `json:",omitempty"`
	HasOpenPaths   bool `json:",omitempty"`
	// BlockedRoutes explains each route of the service that responds with 503 because of its labels or a lock.
	BlockedRoutes []string `json:",omitempty"`
	// WaitsFor says what the rollout waits for before it changes the service.
	WaitsFor string `json:",omitempty"`
	// Revision is the number of the newest revision with the spec that its replicas get. It is 0 if the service was
	// changed by hand.
	Revision int `json:",omitempty"`

	Ports  []swarm.PortConfig      `json:",omitempty"`
	Steps  Steps                   `json:",omitzero"`
	Canary *cluster.CanaryProgress `json:",omitempty"`
}
