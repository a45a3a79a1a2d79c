package shoalapi

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// Stacks that follow Git. The variable is the stack.
const (
	// PathFollows returns a list of [Following].
	PathFollows = Prefix + "/follows"
	// PathFollow returns a [Following], takes a [cluster.FollowSpec] by POST, and can be deleted.
	PathFollow Pattern = Prefix + "/follows/{id}"
	// PathFollowSync takes an optional [FollowSync] by POST.
	PathFollowSync Pattern = Prefix + "/follows/{id}/sync"
	// PathFollowKey returns the stack's [DeployKey] by POST, and creates the key if there is none.
	PathFollowKey Pattern = Prefix + "/follows/{id}/key"
	// PathFollowLog returns the [FollowLog] of ?attempt=ID, or of the newest attempt, from the byte ?offset=N on.
	PathFollowLog Pattern = Prefix + "/follows/{id}/log"

	// PathHook is a stack's webhook on the team's listener.
	PathHook Pattern = "/hooks/{id}"
)

// Following describes a stack that follows Git.
type Following struct {
	Stack     string
	Spec      cluster.FollowSpec
	Owner     string
	Status    cluster.FollowStatus
	PreviewOf string `json:",omitempty"`
	// Stopped says why the swarm does not look at the repository.
	Stopped string `json:",omitempty"`
	// Paused says why the swarm does not deploy new commits for now, and how to resume.
	Paused string `json:",omitempty"`
	// Hook is the webhook's URL, if there is a secret for it and a listener that serves it.
	Hook string `json:",omitempty"`
	// Output is set for one stack, and for its operators.
	Output FollowOutput `json:"Output,omitzero"`
	// Attempts lists the last deploys, oldest first. It is set for one stack.
	Attempts []cluster.FollowAttempt `json:",omitempty"`
	// DeployKey is the public half of Spec.Secret, if the swarm has created that key. It is set for one stack.
	DeployKey string `json:",omitempty"`
}

// FollowRequest starts a Git deployment, or replaces its options.
type FollowRequest struct {
	cluster.FollowSpec
	// SafePolicy says whether the stack gets the safe policy, if it has none. If it is unset, a new stack without an
	// operator gets that policy.
	SafePolicy *bool `json:",omitempty"`
}

// FollowSync holds the options of `stack sync`.
type FollowSync struct {
	// Allow names the kinds of loss that this one deploy may cause.
	Allow []string `json:",omitempty"`
	// Commit is the full ID of the commit that Allow is for. If it is empty, Allow is for the newest commit.
	Commit string `json:",omitempty"`
}

// DeployKey is an SSH key that the swarm has created for a stack.
type DeployKey struct {
	// Secret names the stack's secret with the private half.
	Secret string
	// PublicKey is a line for authorized_keys, which is what Git hosts ask for.
	PublicKey string
}

// FollowLog is a part of an attempt's log.
type FollowLog struct {
	Attempt string
	// Offset counts the bytes before Text. It exceeds the requested offset if the start of a long log was dropped.
	Offset int
	Text   string
	// Next is the offset for the next request, and IsRunning means that more text may come.
	Next      int
	IsRunning bool `json:",omitempty"`
}

// FollowOutput is the end of what the last deploy has printed. Only the leader that ran it has that.
type FollowOutput struct {
	// Run tells one deploy from the next.
	Run string
	// Skipped counts the bytes before Text.
	Skipped int
	Text    string
}

// A manager runs `shoal stack ChildCommand` to reach Git, and to change a stack for the console.
// It writes a [ChildJob] to its standard input, and reads a line with a [ChildReport] for each step from ChildReports.
// The child ends when its input does.
const (
	ChildCommand = "follow-child"
	// ChildReports is a file descriptor.
	ChildReports = 3
	// ChildSocket is the API's socket in the child's folder.
	ChildSocket = "sock"
)

// ChildJob is the work of one child.
type ChildJob struct {
	// Remotes lists those to look at. A deploy has one.
	Remotes []GitRemote
	Deploy  *GitDeploy `json:",omitempty"`
	Edit    *StackEdit `json:",omitempty"`
}

// ActionAcceptCorrections is the remedy of deploying with [StackEdit.AcceptCorrections].
const ActionAcceptCorrections RemedyAction = "accept-corrections"

// StackEdit asks for a stack's rollback, or else the deploy of files. The child reads none from the disk.
type StackEdit struct {
	Stack    string
	Rollback *Rollback `json:",omitempty"`
	// Variables asks for a change of the stored variables, in place of a deploy of Files.
	Variables *VariableEdit `json:",omitempty"`
	// OnlyReads asks what the stack's stored files tell an operation, and changes nothing.
	OnlyReads bool `json:",omitempty"`

	Files, Attachments []cluster.File
	Prune              bool     `json:",omitempty"`
	Allow              []string `json:",omitempty"`
	AcceptCorrections  bool     `json:",omitempty"`
	// ListsLosses is as in a [Submission].
	ListsLosses bool `json:",omitempty"`
}

// AllowUnbuilt lets a commit leave a service's `build` unbuilt, as where a pipeline pushes its `image`.
const AllowUnbuilt = "unbuilt"

// AllowSubmodules lets a commit read other repositories with a secret that is not its stack's own.
const AllowSubmodules = "submodules"

// GitSafetyChecks are those that only `stack follow` has.
var GitSafetyChecks = []string{AllowUnbuilt, AllowSubmodules}

// GitRemote is a ref with all that it takes to read it.
type GitRemote struct {
	URL     string
	Ref     string `json:",omitempty"`
	Secret  string `json:",omitempty"` // the content
	HostKey string `json:",omitempty"`
	CACert  string `json:",omitempty"`
	// IsShared means that the secret is not the stack's own, and so opens more than who can push may read.
	IsShared bool `json:",omitempty"`
	// Branches is the pattern of the other branches that a look lists.
	Branches string `json:",omitempty"`
	// NeedsHostKey refuses an SSH server while HostKey is empty.
	NeedsHostKey bool `json:",omitempty"`
}

// GitDeploy asks for the deploy of a commit.
type GitDeploy struct {
	Stack    string
	Commit   string
	Files    []string `json:",omitempty"`
	EnvFiles []string `json:",omitempty"`
	Profiles []string `json:",omitempty"`
	Build    bool     `json:",omitempty"`
	Allow    []string `json:",omitempty"`
	// RequireVariables is as in [cluster.FollowSpec].
	RequireVariables bool `json:",omitempty"`
	// Preview is set if Stack is one.
	Preview *PreviewRequest `json:",omitempty"`
}

// ChildReport is one step of a child.
type ChildReport struct {
	// Head is the result of a look. It ends a deploy whose commit has not been fetched.
	Head *GitHead `json:",omitempty"`
	// Fetched is the commit of a deploy.
	Fetched *cluster.Commit `json:",omitempty"`
	// Digest stands for the loaded stack. The child then waits for a [ChildOrder].
	Digest string `json:",omitempty"`
	// Applied means that the swarm has all changes, as the revision with this ID. It ends an edit.
	Applied  bool     `json:",omitempty"`
	Revision string   `json:",omitempty"`
	Warnings []string `json:",omitempty"`
	// Findings goes with Applied, for an edit. Its Warnings are then only the child's own. With
	// Error, Findings has the causes of the edit's refusal.
	Findings []PlanFinding `json:",omitempty"`
	// Removal and Inactive go with Applied, for [StackEdit.OnlyReads]. See [OperationRequest].
	Removal  Removal  `json:"Removal,omitzero"`
	Inactive []string `json:",omitempty"`
	// Converged and Error end a deploy.
	Converged bool   `json:",omitempty"`
	Error     string `json:",omitempty"`
	// IsTransient goes with an Error that is not the commit's fault, such as the loss of its builder.
	IsTransient bool `json:",omitempty"`
	// MissingVariables goes with Digest or Error, NeedsAllow with Error, and Address with Converged. See
	// [cluster.FollowAttempt].
	MissingVariables []string `json:",omitempty"`
	NeedsAllow       []string `json:",omitempty"`
	Address          string   `json:",omitempty"`
}

// GitHead is where a ref points, or why that is unknown.
type GitHead struct {
	Remote  int    // an index of [ChildJob.Remotes]
	Commit  string `json:",omitempty"`
	HostKey string `json:",omitempty"`
	Error   string `json:",omitempty"`
	// OfferedHostKey goes with the Error of an SSH server whose key is not trusted.
	OfferedHostKey string `json:",omitempty"`
	// Branches has all that match [GitRemote.Branches], unless there is an Error.
	Branches []string `json:",omitempty"`
	// RetryAfter is how long the server wants to be left alone.
	RetryAfter time.Duration `json:",omitempty"`
}

// ChildOrder lets a child go on with a loaded stack.
type ChildOrder struct {
	// Apply is false if the swarm has the stack already, which leaves the wait for its rollout.
	Apply bool
	// Revision is the ID to wait for then, if it is known.
	Revision string `json:",omitempty"`
}
