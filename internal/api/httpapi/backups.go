package httpapi

import (
	"context"
	"net/http"

	"shoal.dev/shoal/internal/cluster"
)

// Backups manages backup places and reaches into them. Errors are as for [Control].
type Backups interface {
	backupPlaces
	// ListBackups returns the backups of volumes in a place, the oldest first.
	ListBackups(ctx context.Context, place string) ([]cluster.Backup, error)
	// BackUpSwarm stores the swarm's records in a place.
	BackUpSwarm(ctx context.Context, place string) (id string, err error)
}

type backupPlaces interface {
	BackupPlaces(ctx context.Context) ([]cluster.BackupPlaceSpec, error)
	BackupAccess(ctx context.Context, place string) (cluster.BackupAccess, error)
	// SetBackupPlace creates or updates a place, if it can be opened.
	SetBackupPlace(ctx context.Context, req cluster.BackupPlaceRequest, create bool) (cluster.BackupPlaceResult, error)
	RemoveBackupPlace(ctx context.Context, place string) error
}

func (a *api) backupRoutes() []route {
	with := requireBackend(a.Backups != nil, "backup places")
	return []route{
		get("/shoal/v1/backup-places", with(a.listBackupPlaces)),
		post("/shoal/v1/backup-places/create", with(a.setBackupPlace(true))),
		post("/shoal/v1/backup-places/update", with(a.setBackupPlace(false))),
		del("/shoal/v1/backup-places/{id}", with(a.removeBackupPlace)),

		// Any manager serves these. The password takes a POST for the same reason as [BackupPath].
		get("/shoal/v1/backups/{id}", with(a.listBackups)),
		post("/shoal/v1/backups/{id}/password", with(a.showBackupPassword)),
		post("/shoal/v1/backups/{id}/swarm", with(a.backUpSwarmToPlace)),
	}
}

func (a *api) listBackupPlaces(c *call) error {
	all, err := a.Backups.BackupPlaces(c.Context())
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, all)
}

func (a *api) setBackupPlace(create bool) handlerFunc {
	return func(c *call) error {
		var req cluster.BackupPlaceRequest
		if err := c.readJSON(&req); err != nil {
			return err
		}

		result, err := a.Backups.SetBackupPlace(c.Context(), req, create)
		if err != nil {
			return err
		}
		return c.writeJSON(http.StatusOK, result)
	}
}

func (a *api) removeBackupPlace(c *call) error {
	if err := a.Backups.RemoveBackupPlace(c.Context(), c.pathParam); err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, struct{}{})
}

func (a *api) listBackups(c *call) error {
	all, err := a.Backups.ListBackups(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, all)
}

func (a *api) showBackupPassword(c *call) error {
	access, err := a.Backups.BackupAccess(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, struct{ Password string }{access.Password})
}

func (a *api) backUpSwarmToPlace(c *call) error {
	id, err := a.Backups.BackUpSwarm(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, struct{ ID string }{id})
}
