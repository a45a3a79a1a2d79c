package httpapi

import (
	"cmp"
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// stackRestoreTimeout leaves the manager time to load images from a backup repository.
const stackRestoreTimeout = time.Hour

// Stacks takes stacks as a whole. Errors are as for [Control].
type Stacks interface {
	Previews
	Variables
	StackFolders
	Sleep
	ServiceWriter
	RemoveServiceAsPlanned(ctx context.Context, id string) error

	KeptRestrictions(ctx context.Context, stack string) ([]shoalapi.KeptRestriction, error)
	EndKeptRestriction(ctx context.Context, stack, name string) error
	Unlock(ctx context.Context, r shoalapi.UnlockRequest) (*shoalapi.Unlocked, error)

	Stack(ctx context.Context, name string, isBrief bool) (*shoalapi.Stack, error)
	StackProgress(ctx context.Context, name string, known []string) (*shoalapi.StackProgress, error)
	Verdicts(ctx context.Context, stack string) ([]shoalapi.Verdict, error)
	SubmitStack(ctx context.Context, name string, r shoalapi.Submission) (*shoalapi.Submitted, error)
	RollBackStack(ctx context.Context, name string, r shoalapi.Rollback) (*shoalapi.Submitted, error)
	RestoreStack(ctx context.Context, name string, r shoalapi.StackRestore) (*shoalapi.StackRestorePlan, error)
	Operate(ctx context.Context, name string, r shoalapi.OperationRequest) (*shoalapi.OperationPlan, error)
	AwaitOperation(ctx context.Context, name, id string, made int) (*shoalapi.OperationProgress, error)
	ProtectStack(ctx context.Context, name string, p shoalapi.Protection) error
	SetStackMaintenance(context.Context, string, shoalapi.StackMaintenanceRequest) (*shoalapi.StackMaintenance, error)
}

func (a *api) stackRoutes() []route {
	with := requireBackend(a.Stacks != nil, "stacks")
	return []route{
		get(shoalapi.PathStack, with(a.inspectStack)).previewable().
			describe("getStack",
				"Returns a stack's revisions with their outcomes, its stages and its services. Each service has its "+
					"state, `IsDown`, and its diagnosis in `Findings`").
			query(boolParam("brief", "Skips the content of the revisions")).
			returns(shoalapi.Stack{}),
		get(shoalapi.PathStackProgress, with(a.awaitStackProgress)).
			describe("getStackProgress",
				"Returns the parts of a stack's state that the client lacks. If there are none, it waits for up to 5 s").
			query(textParam("known", "The digests of the parts that the client has, separated by commas")).
			returns(shoalapi.StackProgress{}),
		get(shoalapi.PathVerdicts, with(a.listVerdicts)).previewable().
			describe("listVerdicts", "Lists for each service what it should be doing, and whether it does").
			query(textParam("stack", "Lists only the services of this stack")).
			returns([]shoalapi.Verdict{}),
		post(shoalapi.PathStackRevisions, with(a.forThisRelease(serveRequestFor(a.Stacks, Stacks.SubmitStack)))).
			onLeader().previewable().
			describe("submitRevision", "Accepts or refuses a revision as a whole, and begins its rollout").
			takes(shoalapi.Submission{}).returns(shoalapi.Submitted{}),
		post(shoalapi.PathStackRollback, with(a.forThisRelease(serveRequestFor(a.Stacks, Stacks.RollBackStack)))).
			onLeader().previewable().
			describe("rollBackStack", "Deploys an earlier revision").
			takes(shoalapi.Rollback{}).returns(shoalapi.Submitted{}),
		post(shoalapi.PathStackRestore, with(a.forThisRelease(serveRequestFor(a.Stacks, Stacks.RestoreStack)))).
			onLeader().previewable().
			withTimeout(stackRestoreTimeout).
			describe("restoreStack", "Plans or begins the return of a stack's services and volumes to a restore point").
			takes(shoalapi.StackRestore{}).returns(shoalapi.StackRestorePlan{}),
		post(shoalapi.PathStackOperations, with(serveRequestFor(a.Stacks, Stacks.Operate))).onLeader().previewable().
			describe("operateStack", "Plans or begins the start, stop, restart or removal of a stack or of its services").
			takes(shoalapi.OperationRequest{}).returns(shoalapi.OperationPlan{}),
		get(shoalapi.PathStackOperations, with(a.awaitOperation)).onLeader().
			describe("getOperation", "Returns how far an operation has come. One that is not on record has succeeded").
			query(textParam("operation", "The ID of the operation"),
				textParam("made", "Waits up to 10 s until the operation has made more steps than this, or has ended")).
			returns(shoalapi.OperationProgress{}),
		post(shoalapi.PathStackProtection, with(serveChangeFor(a.Stacks, Stacks.ProtectStack))).
			onLeader().previewable().
			describe("protectStack", "Turns the protection of a stack on or off").
			takes(shoalapi.Protection{}).returns(struct{}{}),
		post(shoalapi.PathStackMaintenance, with(serveRequestFor(a.Stacks, Stacks.SetStackMaintenance))).
			onLeader().previewable().
			describe("setStackMaintenance", "Begins or ends the maintenance of a stack's routes").
			takes(shoalapi.StackMaintenanceRequest{}).returns(shoalapi.StackMaintenance{}),

		post(shoalapi.PathUnlock, with(serveRequest(a.Stacks, Stacks.Unlock))).onLeader().previewable().
			describe("unlock", "Lets locked addresses be served without their checks").
			takes(shoalapi.UnlockRequest{}).returns(shoalapi.Unlocked{}),
		get(shoalapi.PathRestrictions, with(a.listKeptRestrictions)).previewable().
			describe("listKeptRestrictions", "Lists the restrictions that outlast the removal of their stacks").
			query(textParam("stack", "Lists only the restrictions of this stack")).
			returns([]shoalapi.KeptRestriction{}),
		del(shoalapi.PathStackRestrictions, with(a.endKeptRestriction)).onLeader().previewable().
			describe("endKeptRestriction", "Ends one of those restrictions").
			query(textParam("name", "The name of the restriction")).returns(struct{}{}),
	}
}

func (a *api) inspectStack(c *call) error {
	stack, err := a.Stacks.Stack(c.Context(), c.pathParam, c.queryBool("brief"))
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, stack)
}

func (a *api) awaitStackProgress(c *call) error {
	known := strings.FieldsFunc(c.query.Get("known"), func(r rune) bool { return r == ',' })
	progress, err := a.Stacks.StackProgress(c.Context(), c.pathParam, known)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, progress)
}

func (a *api) listVerdicts(c *call) error {
	verdicts, err := a.Stacks.Verdicts(c.Context(), c.query.Get("stack"))
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, verdicts)
}

func (a *api) awaitOperation(c *call) error {
	made, err := strconv.Atoi(cmp.Or(c.query.Get("made"), "-1"))
	if err != nil || c.query.Get("operation") == "" {
		return invalidArgument("give an ID as the parameter operation, and a number as the parameter made")
	}

	progress, err := a.Stacks.AwaitOperation(c.Context(), c.pathParam, c.query.Get("operation"), made)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, progress)
}

func (a *api) listKeptRestrictions(c *call) error {
	all, err := a.Stacks.KeptRestrictions(c.Context(), c.query.Get("stack"))
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, all)
}

func (a *api) endKeptRestriction(c *call) error {
	return a.Stacks.EndKeptRestriction(c.Context(), c.pathParam, c.query.Get("name"))
}

// serviceWriter returns the backend for writes of single services. That of stacks adds their kept restrictions.
func (a *api) serviceWriter() ServiceWriter {
	if a.Stacks != nil {
		return a.Stacks
	}
	return a.Control
}
