package httpapi

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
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
	UpdateVolume(ctx context.Context, req cluster.VolumeRequest) error
	AdoptVolume(ctx context.Context, req cluster.VolumeRequest) error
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
}

func (a *api) swarmVolumeRoutes() []route {
	with := requireBackend(a.Homes != nil, "the swarm's volumes")
	return []route{
		get(shoalapi.PathVolumes, with(a.listSwarmVolumes)),
		post(shoalapi.PathVolumeUpdate, with(a.changeVolume(SwarmVolumes.UpdateVolume))).onLeader().previewable(),
		post(shoalapi.PathVolumeAdopt, with(a.changeVolume(SwarmVolumes.AdoptVolume))).onLeader().previewable(),
		post(shoalapi.PathVolumeForget, with(a.changeVolume(SwarmVolumes.ForgetVolume))).onLeader().previewable(),
		post(shoalapi.PathVolumeCancel, with(a.changeVolume(SwarmVolumes.CancelVolumeMove))).onLeader().previewable(),
		post(shoalapi.PathVolumeMove, with(a.beginMove(SwarmVolumes.MoveVolume))).onLeader().previewable(),
		post(shoalapi.PathVolumeRecover, with(a.beginMove(SwarmVolumes.RecoverVolume))).onLeader().previewable(),
		post(shoalapi.PathVolumeRestore, with(a.beginMove(SwarmVolumes.RestoreVolume))).onLeader().previewable(),
		post(shoalapi.PathVolumeBackup, with(a.backUpVolume)).onLeader().previewable(),
	}
}

func (a *api) listSwarmVolumes(c *call) error {
	all, err := a.Homes.SwarmVolumes(c.Context(), c.URL.Query().Get("volume"))
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, all)
}

func (a *api) changeVolume(change func(SwarmVolumes, context.Context, cluster.VolumeRequest) error) func(*call) error {
	return func(c *call) error {
		var req cluster.VolumeRequest
		if err := c.readJSON(&req); err != nil {
			return err
		}
		if err := change(a.Homes, c.Context(), req); err != nil {
			return err
		}
		return c.writeJSON(http.StatusOK, struct{}{})
	}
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

		id, err := begin(a.Homes, c.Context(), req)
		if err != nil {
			return err
		}
		return c.writeJSON(http.StatusOK, shoalapi.MoveStarted{Move: id})
	}
}
