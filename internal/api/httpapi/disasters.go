package httpapi

import (
	"context"
	"net/http"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// restorePlanTimeout covers the listing of a place with very many backups.
const restorePlanTimeout = time.Hour

// Disasters tells what would be lost with all machines, and brings a swarm back from a backup place.
type Disasters interface {
	// BackupStatus contacts the repositories only with probe.
	BackupStatus(ctx context.Context, probe bool) (shoalapi.BackupStatus, error)
	// PlanRestore reads the place and changes nothing. Like BeginRestore, it returns Unavailable on a node in a swarm.
	PlanRestore(ctx context.Context, req shoalapi.RestoreRequest) (*cluster.RestorePlan, error)
	// BeginRestore makes this node the first manager of the plan's swarm, which does the rest by itself.
	BeginRestore(ctx context.Context, req shoalapi.RestoreRequest) (warnings []string, err error)
	// RestoreStatus works on any machine.
	RestoreStatus(ctx context.Context) (shoalapi.RestoreStatus, error)
}

func (a *api) disasterRoutes() []route {
	with := requireBackend(a.Disasters != nil, "backup repositories")
	return []route{
		get(shoalapi.PathBackupStatus, with(a.showBackupStatus)).
			describe("getBackupStatus", "Returns what you would lose if all machines were lost").
			query(boolParam("probe", "Also try to delete a probe object from each repository on a REST server")).
			returns(shoalapi.BackupStatus{}),
		get(shoalapi.PathRestoreStatus, with(serveResult(a.Disasters, Disasters.RestoreStatus))).
			describe("getRestoreStatus", "Returns the progress of a restore").
			returns(shoalapi.RestoreStatus{}).worksOnAnyNode(),
		post(shoalapi.PathRestorePlan, with(serveRequest(a.Disasters, Disasters.PlanRestore))).
			onThisNode().endsWithClient().previewable().
			withTimeout(restorePlanTimeout).
			describe("planRestore", "Reads a backup repository, and plans the restore of a swarm").
			takes(shoalapi.RestoreRequest{}).returns(cluster.RestorePlan{}).worksOnAnyNode(),
		post(shoalapi.PathRestoreBegin, with(a.beginRestore)).onThisNode().endsWithClient().
			withTimeout(imageBackupTimeout).
			describe("beginRestore",
				"Starts the planned restore on a node that is not in a swarm. Makes the node the first manager, and "+
					"returns warnings").
			takes(shoalapi.RestoreRequest{}).returns([]string{}).worksOnAnyNode(),
	}
}

func (a *api) showBackupStatus(c *call) error {
	s, err := a.Disasters.BackupStatus(c.Context(), c.queryBool("probe"))
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, s)
}

func (a *api) beginRestore(c *call) error {
	var req shoalapi.RestoreRequest
	if err := c.readJSON(&req); err != nil {
		return err
	}
	if req.Plan.Records.ID == "" || len(req.Plan.Machines) == 0 {
		return invalidArgument("the plan has no cluster state or no machines: get a plan from %s",
			shoalapi.PathRestorePlan)
	}

	warnings, err := a.Disasters.BeginRestore(c.Context(), req)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, append([]string{}, warnings...))
}
