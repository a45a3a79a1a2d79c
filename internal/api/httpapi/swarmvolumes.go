package httpapi

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
)

// SwarmVolumes manages the volumes whose data the swarm keeps track of. Errors are as for [Control].
type SwarmVolumes interface {
	VolumeRecords
	VolumeMoves
}

// VolumeRecords reads and writes what the swarm knows of volumes.
type VolumeRecords interface {
	// SwarmVolumes describes the volume that ref names, or all if it is empty.
	SwarmVolumes(ctx context.Context, ref string) ([]cluster.VolumeStatus, error)
	// FindVolumeElsewhere returns the nodes with a volume's data, unless the given node is among them.
	// It returns an error on a worker that gets no answer from a manager.
	FindVolumeElsewhere(ctx context.Context, name, nodeID string) (control.VolumeElsewhere, error)
	UpdateVolume(ctx context.Context, req cluster.VolumeRequest) error
	// AdoptVolume returns the ID of a move if the volume replaces another, and otherwise "".
	AdoptVolume(ctx context.Context, req cluster.VolumeRequest) (string, error)
	// BackUpVolume asks for a backup, and returns the number that [cluster.BackupState.Answered] will reach.
	BackUpVolume(ctx context.Context, req cluster.VolumeRequest) (uint64, error)
	ForgetVolume(ctx context.Context, req cluster.VolumeRequest) error
}

// VolumeMoves starts and cancels changes of home. The methods do not wait for the move whose ID they return.
type VolumeMoves interface {
	MoveVolume(ctx context.Context, req cluster.VolumeRequest) (string, error)
	RecoverVolume(ctx context.Context, req cluster.VolumeRequest) (string, error)
	RestoreVolume(ctx context.Context, req cluster.VolumeRequest) (string, error)
	CancelVolumeMove(ctx context.Context, req cluster.VolumeRequest) error
	SetMaintenance(ctx context.Context, req shoalapi.MaintenanceRequest) error
}

func (a *api) swarmVolumeRoutes() []route {
	with := requireBackend(a.Homes != nil, "the swarm's volumes")
	return []route{
		get(shoalapi.PathVolumes, with(a.listSwarmVolumes)).
			describe("listVolumes", "Lists the swarm's volumes").
			query(textParam("volume", "Selects one volume")).
			returns([]cluster.VolumeStatus{}),
		post(shoalapi.PathVolumeUpdate, with(serveChange(a.Homes, SwarmVolumes.UpdateVolume))).onLeader().previewable().
			describe("updateVolume", "Changes a volume's `Settings`").
			takes(cluster.VolumeRequest{}).returns(struct{}{}),
		post(shoalapi.PathVolumeAdopt, with(a.beginMove(SwarmVolumes.AdoptVolume))).onLeader().previewable().
			describe("adoptVolume",
				"Makes the swarm track a volume that exists on `Node`. `Slots`, such as `[\"db.2\"]`, names the "+
					"replicas whose data it is. If it replaces a volume that is lost or cannot move, a move begins").
			takes(cluster.VolumeRequest{}).returns(shoalapi.MoveStarted{}),
		post(shoalapi.PathVolumeForget, with(serveChange(a.Homes, SwarmVolumes.ForgetVolume))).onLeader().previewable().
			describe("forgetVolume", "Makes the swarm forget where a volume's data is").
			takes(cluster.VolumeRequest{}).returns(struct{}{}),
		post(shoalapi.PathVolumeCancel, with(serveChange(a.Homes, SwarmVolumes.CancelVolumeMove))).
			onLeader().previewable().
			describe("cancelVolumeMove", "Cancels a volume's move").
			takes(cluster.VolumeRequest{}).returns(struct{}{}),
		post(shoalapi.PathVolumeMaintenance, with(serveChange(a.Homes, SwarmVolumes.SetMaintenance))).
			onLeader().previewable().
			describe("setMaintenance", "Keeps a node's volumes from failing over during a planned outage").
			takes(shoalapi.MaintenanceRequest{}).returns(struct{}{}),

		post(shoalapi.PathVolumeMove, with(a.beginMove(SwarmVolumes.MoveVolume))).onLeader().previewable().
			describe("moveVolume", "Starts to move a volume to `Node`").
			takes(cluster.VolumeRequest{}).returns(shoalapi.MoveStarted{}),
		post(shoalapi.PathVolumeRecover, with(a.beginMove(SwarmVolumes.RecoverVolume))).onLeader().previewable().
			describe("recoverVolume", "Starts a recovery from a volume replica").
			takes(cluster.VolumeRequest{}).returns(shoalapi.MoveStarted{}),
		post(shoalapi.PathVolumeRestore, with(a.beginMove(SwarmVolumes.RestoreVolume))).onLeader().previewable().
			describe("restoreVolume", "Starts to restore a volume from `Backup`").
			takes(cluster.VolumeRequest{}).returns(shoalapi.MoveStarted{}),
		post(shoalapi.PathVolumeBackup, with(a.backUpVolume)).onLeader().previewable().
			describe("backUpVolume", "Asks for a backup of a volume").
			takes(cluster.VolumeRequest{}).returns(shoalapi.BackupRequested{}),
	}
}

func (a *api) listSwarmVolumes(c *call) error {
	all, err := a.Homes.SwarmVolumes(c.Context(), c.URL.Query().Get("volume"))
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, all)
}

func (a *api) backUpVolume(c *call) error {
	var req cluster.VolumeRequest
	if err := c.readJSON(&req); err != nil {
		return err
	}

	number, err := a.Homes.BackUpVolume(c.Context(), req)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, shoalapi.BackupRequested{Request: number})
}

func (a *api) beginMove(
	begin func(SwarmVolumes, context.Context, cluster.VolumeRequest) (string, error),
) func(*call) error {
	return func(c *call) error {
		var req cluster.VolumeRequest
		if err := c.readJSON(&req); err != nil {
			return err
		}

		a.completeBackupRef(c.Context(), &req.Backup)
		id, err := begin(a.Homes, c.Context(), req)
		if err != nil {
			return err
		}
		return c.writeJSON(http.StatusOK, shoalapi.MoveStarted{Move: id})
	}
}
