package httpapi_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/wait"
)

// slowPlace takes all the time that a place may.
type slowPlace struct{ httpapi.Backups }

func (slowPlace) ListBackups(ctx context.Context, _ string, _ cluster.BackupQuery) ([]cluster.Backup, error) {
	return nil, wait.Sleep(ctx, httpapi.PlaceTimeout)
}

func (slowPlace) BackUpSwarm(ctx context.Context, _ string) (string, error) {
	return "", wait.Sleep(ctx, httpapi.PlaceTimeout)
}

func (slowPlace) SetBackupPlace(
	ctx context.Context, _ cluster.BackupPlaceRequest, _ bool,
) (cluster.BackupPlaceResult, error) {
	return cluster.BackupPlaceResult{}, wait.Sleep(ctx, httpapi.PlaceTimeout)
}

func TestASlowPlaceGetsItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := httpapi.New(httpapi.Config{Backups: slowPlace{}})
		for path, method := range map[string]string{
			shoalapi.PathPlaceCreate:           "POST",
			shoalapi.PathPlaceUpdate:           "POST",
			shoalapi.PathPlaceSwarm.For("a"):   "POST",
			shoalapi.PathPlaceBackups.For("a"): "GET",
		} {
			if w := request(t, h, method, path, "application/json", "{}"); w.Code != http.StatusOK {
				t.Errorf("%s %s: %d %s", method, path, w.Code, w.Body)
			}
		}
	})
}
