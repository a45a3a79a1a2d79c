package shoalapi

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// PathStackOperations takes the POST of an [OperationRequest], and returns an [OperationPlan]. A GET with the query
// operation=ID returns an [OperationProgress]. With made=N it first waits until the operation has made more than N
// steps or has ended, for at most [MaxOperationWait]. An operation is known for ten minutes after its end.
const PathStackOperations Pattern = Prefix + "/stacks/{id}/operations"

// MaxOperationWait is how long a GET of [PathStackOperations] waits at most.
const MaxOperationWait = 10 * time.Second

// OperationRequest asks the leader to start, stop, restart or remove a stack or some of its services.
type OperationRequest struct {
	// Kind is "start", "stop", "restart" or "remove".
	Kind cluster.OperationAction
	// Services has names as in the Compose file, or full names. Without any, the operation is about the whole stack.
	Services []string `json:",omitempty"`
	// Inactive names the services whose profiles are all inactive. A start, stop or restart of the whole stack
	// leaves them as they are.
	Inactive []string `json:",omitempty"`
	// OnlyPlans changes nothing. The plan then has its refusals among its findings, instead of failing the request.
	OnlyPlans bool `json:",omitempty"`
	// Allow accepts the findings whose remedies name these values.
	Allow []string `json:",omitempty"`
	// Timeout limits each wait for services. The default is 5 minutes.
	Timeout time.Duration `json:",omitempty"`
	// KillAfter, if set, kills the tasks that take longer to stop. It must not exceed a service's stop_grace_period.
	KillAfter *time.Duration `json:",omitempty"`

	// OnlyDependencies starts the stopped services that the named ones need, and not those themselves.
	OnlyDependencies bool `json:",omitempty"`
	// SkipsDependents keeps a restart from including the services that have `restart: true` for the named ones.
	SkipsDependents bool `json:",omitempty"`

	// Removal is only for the kind "remove".
	Removal Removal `json:"Removal,omitzero"`
}

// Removal has the options of a removal. The zero value is `compose down` by a caller who has no project folder.
type Removal struct {
	// IsStackRm is Docker's `stack rm`: all services go at once, and what would be refused is only asked.
	IsStackRm bool `json:",omitempty"`
	// OnlyServices is `compose rm`: the stack stays, and so do the services that depend on the named ones. With
	// OnlyStopped, so do the services that run.
	OnlyServices bool `json:",omitempty"`
	OnlyStopped  bool `json:",omitempty"`
	// DeletesVolumes also deletes the data of Declared on all nodes, which then needs no secret. It requires the admin
	// role.
	DeletesVolumes bool            `json:",omitempty"`
	Declared       DeclaredObjects `json:"Declared,omitzero"`
	// ExternalSecrets and ExternalConfigs name the objects with the stack's label that its files do not create.
	ExternalSecrets []string `json:",omitempty"`
	ExternalConfigs []string `json:",omitempty"`
	// Folder is nil if the caller has no project folder.
	Folder *FolderFacts `json:",omitempty"`
}

// DeclaredObjects has the full names of what a stack's files declare. The cluster state cannot tell: it has lost that
// with an earlier removal, and in a deployed spec the data of a ./ mount looks like a named volume.
type DeclaredObjects struct {
	// Volumes leaves out the external ones. The anonymous volumes of Services count too.
	Volumes  []string `json:",omitempty"`
	Services []string `json:",omitempty"`
}

// FolderFacts says what a deploy from the caller's project folder could not supply again.
type FolderFacts struct {
	// MissingEnvFiles has the missing files among those from which the latest revision has variables.
	MissingEnvFiles []string `json:",omitempty"`
	// ShellVariables names those of its variables that the caller's environment has.
	ShellVariables []string `json:",omitempty"`
}

// OperationPlan says what an operation does.
type OperationPlan struct {
	// ID is empty if nothing has begun, as after OnlyPlans.
	ID string `json:",omitempty"`
	// Stages run one after the other.
	Stages   [][]cluster.OperationStep `json:",omitempty"`
	Findings []PlanFinding             `json:",omitempty"`
	// Progress is how far the operation has come with the request itself.
	Progress OperationProgress `json:"Progress,omitzero"`
}

// OperationProgress says how far an operation has come.
type OperationProgress struct {
	// HasEnded without a Failure means that all steps were made, and that the services are as they should be.
	HasEnded bool `json:",omitempty"`
	// Failure says why the operation has failed. A running one has the errors that do not stop its other steps.
	Failure string `json:",omitempty"`
	// Made counts the steps that have been made, through all stages.
	Made int `json:",omitempty"`
	// WaitsFor says what a running operation waits for.
	WaitsFor string `json:",omitempty"`
	// DownNodes has the host names of the nodes whose tasks were not awaited. They stop when their node is back.
	DownNodes []string `json:",omitempty"`
}
