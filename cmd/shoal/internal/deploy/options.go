package deploy

import (
	"context"
	"time"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/secretcommand"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/upload"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// DefaultTimeout limits a wait. It leaves time to pull images.
const DefaultTimeout = 5 * time.Minute

// AllowUntracked is the only value of [Options.Allow] that the client checks, and not the leader.
const AllowUntracked = upload.AllowUntracked

// The values of [Options.Resolve], and of --resolve-image.
const (
	ResolveAlways  = "always"
	ResolveChanged = "changed"
	ResolveNever   = "never"
)

// Credentials says which of the client's registry credentials go to the nodes.
type Credentials int

// The values of [Credentials].
const (
	SendNoCredentials    Credentials = iota
	SendKnownCredentials             // those that the client has
	ReplaceCredentials               // also empty ones, which erase the stored credentials
)

// Options holds the settings of a deploy. Each safety check is on unless an option turns it off.
type Options struct {
	// Stack is the stack's name. With FindsProject, it and the files are found as Compose does unless they are given.
	Stack        string
	FindsProject bool
	// Preview, if it has a Name, sends the files to that preview of the stack.
	Preview shoalapi.PreviewRequest
	// Compose reads the files. [Load] chooses its compatibility mode.
	Compose compose.Options
	// Mode is the compatibility mode that the user asked for. Without it, a stack keeps its own, and a new stack gets
	// FirstMode.
	Mode, FirstMode compose.Mode
	// HasNoFolder means that this host's disk and programs are out of bounds. Services keep what was built last.
	HasNoFolder bool
	// Commit is set if the files are a checkout.
	Commit *cluster.Commit
	// Origin is where that checkout comes from. For a user's own folder, Git is asked.
	Origin cluster.ProjectOrigin
	// Commands runs the x-command of secrets.
	Commands secretcommand.Runner

	// InsistsOnBuild lets Compose.Build hold also for a stack that has always run what its files name as `image`.
	InsistsOnBuild bool
	NoCache, Pull  bool
	// PullsBuildable lets a pull take the registry's image for a service that also has a build section, as in Compose.
	PullsBuildable bool
	// CheckUpgrade, if set, can refuse the deploy by the answer to [LevelPath], which is read ahead.
	CheckUpgrade func(context.Context) error
	// Resolve says when a registry is asked what a tag means. TakesPushes asks always for the swarm's own tags.
	Resolve     string
	TakesPushes bool
	Credentials Credentials
	// PendingDir, if set, is where the client records the images that it has built or pulled, and not yet deployed.
	PendingDir string

	// Services, if any, are the only ones to deploy, with those that they depend on unless SkipsDependencies.
	Services          []string
	SkipsDependencies bool
	// KeepsDependencies leaves the dependencies that are already deployed as they are.
	KeepsDependencies bool
	// IsForCommand is [shoalapi.Submission.IsForCommand].
	IsForCommand bool
	// Replicas overrides those of the files, by service.
	Replicas map[string]uint64

	// Prune removes the services that are not part of the deploy. RemovesOrphans spares those that the files declare.
	Prune, RemovesOrphans bool
	// RunsJobs runs unchanged jobs again. RunsJobsInSwarmMode does so only for a stack in that mode.
	RunsJobs, RunsJobsInSwarmMode bool
	// Recreates gives new containers also to those of Services, or else of all, that have not changed.
	Recreates bool

	// Allow names the safety checks that warn instead of refusing. With WarnsInSwarmMode, all checks only warn in the
	// mode swarm.
	Allow            []string
	WarnsInSwarmMode bool
	// SkipsUntracked leaves out the files that Git ignores in lasting folders, from now on.
	SkipsUntracked bool
	// Mounts is the value of --mounts. If it is empty, the stack keeps its current setting.
	Mounts string
	// Ask puts a yes-or-no question about a loss to the user. Without it, such a loss is a warning.
	Ask func(ctx context.Context, question string) (bool, error)
	// ListsLosses makes a dry run report refused losses in [Submitted] instead of failing.
	ListsLosses bool
	// ImportPath is where this host has the env file that [EditVariables] imports, if it has.
	ImportPath string
	// AcceptsCorrections changes the deployed values that Docker's client has misread.
	AcceptsCorrections bool

	// ShowsProgress prints a plan and each service's progress in place of Docker's lines. IsQuiet drops them.
	ShowsProgress, IsQuiet bool
	// Confirms shows the whole plan, and asks.
	Confirms bool
	// AcceptsPauses makes a paused task only a warning of the wait.
	AcceptsPauses bool
	// Timeout limits the wait. With OutlastsUpdates it begins anew as long as a service is being updated.
	Timeout         time.Duration
	OutlastsUpdates bool
	// IsTimeoutGiven means that the user chose Timeout. Otherwise the time that tasks have to become ready is added.
	IsTimeoutGiven bool
	// Finish, if set, wraps the sending of the changes; see [daemon.Finish].
	Finish func(ctx context.Context, cli command.Cli, send func(context.Context) error) error

	onlyBuilds     bool      // see [Build]
	onlyCompares   bool      // see [FindDrift]
	onlyListsFiles bool      // see [OpenFiles]
	redeploy       *redeploy // set if the files are those of a revision
	noProject      error     // why no files were found; it applies unless the swarm names the files
}

// preview returns the preview that the stack is, or a zero one.
func (o Options) preview() shoalapi.Preview {
	if o.Compose.Preview == nil {
		return shoalapi.Preview{}
	}
	return *o.Compose.Preview
}

// Caller is the command or component that starts a deploy.
type Caller int

// The values of [Caller].
const (
	FromFolder Caller = iota // `shoal deploy`
	AsDocker                 // `stack deploy`
	FromConsole
	FromGit
)

// Defaults returns the options of a caller. Callers differ in nothing else.
func Defaults(caller Caller) Options {
	o := Options{
		FirstMode: compose.ModeCompose,
		Resolve:   ResolveChanged,
		Timeout:   DefaultTimeout,
	}

	switch caller {
	case FromFolder, FromGit:
		o.FindsProject, o.Compose.Build = true, true
		o.TakesPushes, o.Credentials, o.ShowsProgress = true, SendKnownCredentials, true
	case AsDocker:
		o.FirstMode = compose.ModeSwarm
		o.Resolve, o.RunsJobs, o.WarnsInSwarmMode = ResolveAlways, true, true
	case FromConsole:
		o.HasNoFolder, o.RunsJobsInSwarmMode = true, true
	}

	if caller == FromGit { // nobody is there to give a slow update more time
		o.Prune, o.OutlastsUpdates = true, true
		o.AcceptsPauses = true // the commit would still count as failed after the pause
	}
	return o
}
