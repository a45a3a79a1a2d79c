package httpapi

import (
	"context"
	"net/http"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// PlaceTimeout is how long [Backups] may work on a place for one request.
const PlaceTimeout = 5 * time.Minute

// markLookupTimeout leaves the console, which waits 30 seconds, time for the restore's request.
const markLookupTimeout = 15 * time.Second

// Backups manages backup places and reaches into them. Errors are as for [Control].
type Backups interface {
	BackupPlaces(ctx context.Context) ([]cluster.BackupPlaceSpec, error)
	BackupAccess(ctx context.Context, place string) (cluster.BackupAccess, error)
	// SetBackupPlace creates or updates a place, if it can be opened.
	SetBackupPlace(ctx context.Context, req cluster.BackupPlaceRequest, create bool) (cluster.BackupPlaceResult, error)
	RemoveBackupPlace(ctx context.Context, place string) error

	keyRotations
	// ListBackups returns the backups of volumes in a place, the oldest first.
	ListBackups(ctx context.Context, place string, q cluster.BackupQuery) ([]cluster.Backup, error)
	// BackUpSwarm stores the swarm's records in a place.
	BackUpSwarm(ctx context.Context, place string) (id string, err error)
}

func (a *api) backupRoutes() []route {
	with := requireBackend(a.Backups != nil, "backup repositories")
	const slow = PlaceTimeout + requestTimeout
	return []route{
		get(shoalapi.PathPlaces, with(serveResult(a.Backups, Backups.BackupPlaces))).
			describe("listBackupRepositories", "Lists the backup repositories").
			returns([]cluster.BackupPlaceSpec{}),
		post(shoalapi.PathPlaceCreate, with(a.setBackupPlace(true))).onLeader().previewable().withTimeout(slow).
			describe("createBackupRepository", "Adds a backup repository, if it can be opened").
			takes(cluster.BackupPlaceRequest{}).returns(cluster.BackupPlaceResult{}),
		post(shoalapi.PathPlaceUpdate, with(a.setBackupPlace(false))).onLeader().previewable().withTimeout(slow).
			describe("updateBackupRepository", "Updates a backup repository, if it can be opened").
			takes(cluster.BackupPlaceRequest{}).returns(cluster.BackupPlaceResult{}),
		del(shoalapi.PathPlace, with(serveActionFor(a.Backups, Backups.RemoveBackupPlace))).onLeader().previewable().
			describe("removeBackupRepository", "Removes a backup repository from the swarm").
			returns(struct{}{}),

		get(shoalapi.PathPlaceBackups, with(a.listBackups)).withTimeout(slow).
			describe("listBackups",
				"Lists a repository's volume backups, the oldest first. A backup is listed if it matches either "+
					"parameter. In a repository with over 500 snapshots, a match of `id` is returned alone, as "+
					"`Unchecked`").
			query(
				textParam("id", "A prefix of the backup's ID"),
				textParam("volume", "The volume's name"),
			).
			returns([]cluster.Backup{}),
		post(shoalapi.PathPlacePassword, with(a.showBackupPassword)).onThisNode().
			describe("getBackupPassword", "Returns a backup repository's password").
			returns(shoalapi.PlacePassword{}),
		post(shoalapi.PathPlaceSwarm, with(a.backUpSwarmToPlace)).onThisNode().previewable().withTimeout(slow).
			describe("storeSwarmBackup", "Stores the cluster state in a backup repository").
			returns(shoalapi.Created{}),
	}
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

func (a *api) listBackups(c *call) error {
	q := cluster.BackupQuery{ID: c.query.Get("id"), Volume: c.query.Get("volume")}
	all, err := a.Backups.ListBackups(c.Context(), c.pathParam, q)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, all)
}

// completeBackupRef reads the mark of a backup that a client has named only by its ID. If the manager cannot read the
// repository, the mark stays unknown: the volume's node may still be able to.
func (a *api) completeBackupRef(ctx context.Context, ref *cluster.BackupRef) {
	if ref.ID == "" || !ref.Mark.IsZero() || a.Backups == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, markLookupTimeout)
	defer cancel()

	found, err := a.Backups.ListBackups(ctx, ref.Place, cluster.BackupQuery{ID: ref.ID})
	if err == nil && len(found) == 1 {
		ref.Mark = found[0].DataMark()
	}
}

func (a *api) showBackupPassword(c *call) error {
	access, err := a.Backups.BackupAccess(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, shoalapi.PlacePassword{Password: access.Password})
}

func (a *api) backUpSwarmToPlace(c *call) error {
	id, err := a.Backups.BackUpSwarm(c.Context(), c.pathParam)
	if err != nil {
		return err
	}
	return c.writeJSON(http.StatusOK, shoalapi.Created{ID: id})
}
