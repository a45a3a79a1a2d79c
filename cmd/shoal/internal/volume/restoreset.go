package volume

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// fetchBackups returns the backups in a repository that a query selects.
func fetchBackups(
	ctx context.Context, dockerCLI command.Cli, place string, query url.Values,
) (all []cluster.Backup, err error) {
	path := shoalapi.PathPlaceBackups.For(place) + "?" + query.Encode()
	_, err = daemon.GetJSON(ctx, dockerCLI, path, &all)
	return all, err
}

// listSavedTogether returns a lost volume, and the others of its tasks that are backed up at the same moment. The user
// restores those one by one, and each command must arrive at the same moment. For any other volume it returns nil.
func listSavedTogether(id string, known []cluster.VolumeStatus) []*cluster.VolumeStatus {
	var all []*cluster.VolumeStatus
	for i := range known {
		all = append(all, &known[i])
	}

	i := slices.IndexFunc(all, func(v *cluster.VolumeStatus) bool { return v.ID == id })
	if i < 0 || !all[i].Lost {
		return nil
	}

	return cluster.ListCompanions(all[i], all, func(a, b *cluster.VolumeStatus) bool {
		usesA := func(slot string) bool { return slices.Contains(a.UsedBy, slot) }
		return a.Settings.Backup.SharesSnapshot(b.Settings.Backup) && slices.ContainsFunc(b.UsedBy, usesA)
	})
}

// chooseSetEnd applies [cluster.ChooseBackupSet] to a result of [listSavedTogether], and prints its warning.
func chooseSetEnd(
	ctx context.Context, dockerCLI command.Cli, place string, group []*cluster.VolumeStatus, end time.Time,
) (time.Time, error) {
	var series []cluster.BackupSeries
	for _, v := range group {
		own, err := fetchBackups(ctx, dockerCLI, place, url.Values{"volume": {v.Name}})
		if err != nil {
			return end, err
		}

		own = slices.DeleteFunc(own, func(b cluster.Backup) bool { return b.VolumeID != v.ID })
		last := func(end time.Time) cluster.Backup { return cmp.Or(latestBackups(own, v, nil, end)...) }
		series = append(series, cluster.BackupSeries{Volume: v.Name, Last: last})
	}

	end, warning := cluster.ChooseBackupSet(series, end)
	if warning != "" {
		fmt.Fprintln(dockerCLI.Err(), "WARNING: "+daemon.Printable(warning))
	}
	return end, nil
}
