package console

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"time"

	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// backupListTimeout bounds the listing of a backup repository. The page gives up after 30 seconds.
const backupListTimeout = 25 * time.Second

func findVolume(r view.Reader, in *wire.Input) (target, error) {
	v, err := r.FindVolume(in.Target)
	if err != nil {
		return target{}, err
	}
	return target{id: v.ID, name: v.Name}, nil
}

func backUpVolume(ctx context.Context, c *call) (string, error) {
	request := cluster.VolumeRequest{Volume: c.target.id}
	return "Backing up " + c.target.name, c.api.do(ctx, http.MethodPost, shoalapi.PathVolumeBackup, request, nil)
}

// restoreVolume replaces a volume's data with a backup, on the volume's primary node.
func restoreVolume(ctx context.Context, c *call) (string, error) {
	v, ok := store.Get[*cluster.Volume](c.base.Records, c.target.id)
	if !ok || v.Settings.Backup.Place == "" {
		return "", invalidArgument("volume %s has no backup repository: use `shoal volume restore --from`",
			c.target.name)
	}

	request := cluster.VolumeRequest{
		Volume: v.ID,
		Node:   v.Home,
		Backup: cluster.BackupRef{Place: v.Settings.Backup.Place, ID: c.input.Backup},
	}
	return "Restoring " + v.Name, c.api.do(ctx, http.MethodPost, shoalapi.PathVolumeRestore, request, nil)
}

// serveVolumeBackups lists a volume's complete backups, newest first. Reading a repository takes too long for a view.
func (s *Server) serveVolumeBackups(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := context.WithTimeout(r.Context(), backupListTimeout)
	defer cancel()

	if err := personOf(ctx).Check(roles.Administer, ""); err != nil {
		return err
	}

	swarm, err := s.cfg.Observe()
	if err != nil {
		return err
	}

	v, err := s.newReader(ctx, swarm).FindVolume(r.PathValue("volume"))
	if err != nil {
		return err
	}

	var all []cluster.Backup
	if repository := v.Settings.Backup.Place; repository != "" {
		path := shoalapi.PathPlaceBackups.For(repository) + "?volume=" + url.QueryEscape(v.Name)
		if err := s.engine().do(ctx, http.MethodGet, path, nil, &all); err != nil {
			return err
		}
	}

	// A volume with the same name on another node holds other data.
	all = slices.DeleteFunc(all, func(b cluster.Backup) bool { return b.VolumeID != v.ID || b.Incomplete })
	slices.Reverse(all)
	return writeJSON(w, r, wire.VolumeBackups{Backups: all})
}
