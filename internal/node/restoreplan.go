package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/disaster"
	"shoal.dev/shoal/internal/control/migrate"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/volume/restic"
)

// oldManagerTimeout is how long a manager of the backup has to answer.
const oldManagerTimeout = 2 * time.Second

// maxDamagedRecords is how many unreadable backups the search for the newest cluster state skips.
const maxDamagedRecords = 3

// PlanRestore implements [httpapi.Disasters].
func (n *localNode) PlanRestore(ctx context.Context, req shoalapi.RestoreRequest) (*cluster.RestorePlan, error) {
	if err := n.checkRestoreRequest(req); err != nil {
		return nil, err
	}

	plan := &cluster.RestorePlan{
		Address:  req.Plan.Address,
		At:       req.Plan.At,
		Drill:    req.Plan.Drill,
		Machines: req.Plan.Machines,
	}
	return plan, asRefusal(n.completePlan(ctx, req, plan))
}

func asRefusal(err error) error {
	if err == nil {
		return nil
	}
	return errdefs.ErrFailedPrecondition.WithMessage(err.Error())
}

// givenAccess returns the access to the place of a request, for reading.
func givenAccess(req shoalapi.RestoreRequest) cluster.BackupAccess {
	access := cluster.BackupAccess{Password: req.Password, ReadOnly: true}
	access.Address, access.HostKey = req.Plan.Address, req.Plan.HostKey
	if !path.IsAbs(access.Address) {
		access.Key = req.Key
	}
	return access
}

func (n *localNode) completePlan(ctx context.Context, req shoalapi.RestoreRequest, plan *cluster.RestorePlan) error {
	access := givenAccess(req)

	var contents restic.Contents
	var surveyErr error
	var surveying sync.WaitGroup
	surveying.Go(func() { contents, surveyErr = restic.Survey(ctx, access) })

	snap, err := n.findRecords(ctx, req, plan)
	surveying.Wait()
	if surveyErr != nil {
		return fmt.Errorf("cannot open the backup repository: %w", surveyErr)
	}
	if err != nil {
		return err
	}

	plan.HostKey = contents.HostKey
	return disaster.Plan(snap, plan, surveyPlaces(ctx, snap, disaster.FindPlace(snap, access), contents, plan))
}

// findRecords chooses the plan's records and images, and reads the first. Only a drill may find the swarm alive.
func (n *localNode) findRecords(
	ctx context.Context, req shoalapi.RestoreRequest, plan *cluster.RestorePlan,
) (*store.Snapshot, error) {
	repo, err := restic.OpenSwarm(ctx, givenAccess(req))
	if err != nil {
		return nil, err
	}
	defer repo.Close()

	files, err := repo.ListFiles(ctx)
	if err != nil {
		return nil, fmt.Errorf("listing the backups of the cluster state: %w", err)
	}

	chosen, err := chooseRecords(files, req.Swarm, plan.At)
	if err != nil {
		return nil, err
	}

	plan.Records = cluster.Backup{ID: chosen.ID, At: chosen.At}
	if !req.WithoutImages {
		var ids []string
		for _, f := range chosen.FindImages(files) {
			ids, plan.Images.At = append(ids, f.ID), f.At
		}
		plan.Images.ID = strings.Join(ids, restic.IDSeparator)
	}

	records, err := readRecords(ctx, repo, plan.Records)
	if err != nil {
		return nil, err
	}

	newest, warnings, err := keepRevoked(ctx, repo, files, chosen.ID, records)
	plan.Warnings = append(plan.Warnings, warnings...)
	if err != nil || plan.Drill {
		return records.Snapshot(), err
	}

	if newest != nil { // the swarm may have other managers by now
		if err := n.checkOldManagersGone(ctx, newest); err != nil {
			return nil, err
		}
	}
	return records.Snapshot(), n.checkOldManagersGone(ctx, records.Snapshot())
}

// keepRevoked applies [disaster.KeepRevoked] to the records of the backup chosenID. It returns the newest readable
// cluster state after that backup, or nil. Damaged backups must not bar the way to earlier ones, so they only warn.
func keepRevoked(
	ctx context.Context, repo *restic.Repository, files []restic.SwarmFile, chosenID string, records *store.Store,
) (newest *store.Snapshot, warnings []string, _ error) {
	for _, f := range slices.Backward(files) {
		if f.ID == chosenID || len(warnings) == maxDamagedRecords {
			break
		}
		if f.Name != restic.RecordsFile || f.SwarmID != records.Snapshot().Swarm().ID {
			continue
		}

		later, err := readRecords(ctx, repo, cluster.Backup{ID: f.ID})
		if err != nil {
			warnings = append(warnings, fmt.Sprintf("the later backup %.8s cannot be read, "+
				"so revoked tokens and accounts may work again. Check them after the restore", f.ID))
			continue
		}

		revoked, err := disaster.KeepRevoked(ctx, records, later.Snapshot())
		return later.Snapshot(), append(warnings, revoked...), err
	}
	return nil, warnings, ctx.Err()
}

// chooseRecords returns the last records before end, which may be zero. It does not guess among several swarms: the
// newest may be an empty one that somebody has pointed at the place since.
func chooseRecords(files []restic.SwarmFile, swarmID string, end time.Time) (none restic.SwarmFile, _ error) {
	isOther := func(f restic.SwarmFile) bool { return f.Name != restic.RecordsFile }
	files = slices.DeleteFunc(slices.Clone(files), isOther)
	if len(files) == 0 {
		return none, errors.New("the backup repository has no cluster state. To get its volumes, make a new swarm, " +
			"add the repository with shoal backup create --password-file, and use shoal volume restore")
	}

	first, latest := map[string]time.Time{}, map[string]time.Time{}
	fitting := map[string]restic.SwarmFile{}
	for _, f := range files {
		first[f.SwarmID], latest[f.SwarmID] = cmp.Or(first[f.SwarmID], f.At), f.At
		if strings.HasPrefix(f.SwarmID, swarmID) && (end.IsZero() || f.At.Before(end)) {
			fitting[f.SwarmID] = f
		}
	}

	if len(fitting) == 1 {
		return slices.Collect(maps.Values(fitting))[0], nil
	}

	lines := []string{"the backup repository has the cluster state of several swarms; choose one:"}
	if len(fitting) == 0 {
		lines = []string{"the backup repository has no cluster state for that --at or --swarm. It has:"}
	}
	for _, id := range slices.Sorted(maps.Keys(latest)) {
		lines = append(lines, fmt.Sprintf("  --swarm %.12s, from %s to %s",
			id, first[id].UTC().Format(time.RFC3339), latest[id].UTC().Format(time.RFC3339)))
	}
	return none, errors.New(strings.Join(lines, "\n"))
}

func readRecords(ctx context.Context, repo *restic.Repository, b cluster.Backup) (records *store.Store, err error) {
	err = repo.ReadFile(ctx, b.ID, restic.RecordsFile, func(file io.Reader) (err error) {
		records, err = migrate.ReadBackup(ctx, file)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf(
			"the cluster state in backup %.8s cannot be read: %w\nFor an earlier backup, add: --at %s",
			b.ID, err, b.At.Add(-time.Second).UTC().Format(time.RFC3339))
	}
	if err := checkRestorable(records.Snapshot()); err != nil {
		return nil, err
	}

	return records, disaster.RecordVolumes(ctx, records)
}

// surveyPlaces returns the backups of volumes by place, and sets the plan's generation. opened has been surveyed.
func surveyPlaces(
	ctx context.Context,
	snap *store.Snapshot,
	opened *cluster.BackupPlace,
	contents restic.Contents,
	plan *cluster.RestorePlan,
) map[string][]cluster.Backup {
	backups := map[string][]cluster.Backup{}
	for p := range store.List[*cluster.BackupPlace](snap) {
		if p.Spec.Retired { // an intruder may have written to it
			continue
		}

		found := contents
		if p != opened {
			found = surveyOtherPlace(ctx, snap.BackupAccess(p), plan)
		} else if p.Spec.Address == plan.Address && p.Spec.HostKey != plan.HostKey {
			plan.Warnings = append(plan.Warnings, "the server has another host key than the swarm knew: "+plan.HostKey)
		}

		backups[p.Spec.Name] = found.Backups
		plan.Generation = max(plan.Generation, found.Generations[snap.Swarm().ID], p.Generation)
	}

	plan.Generation = nextGeneration(plan.Generation)
	return backups
}

func surveyOtherPlace(ctx context.Context, access cluster.BackupAccess, plan *cluster.RestorePlan) restic.Contents {
	ctx, cancel := context.WithTimeout(ctx, httpapi.PlaceTimeout)
	defer cancel()

	access.ReadOnly = true
	found, err := restic.Survey(ctx, access)
	if err != nil {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("the backups in %s are left out: %v", access.Name, err))
	}
	return found
}

// checkOldManagersGone returns an error if a manager with the backup's certificate authority answers at an old address.
func (n *localNode) checkOldManagersGone(ctx context.Context, snap *store.Snapshot) error {
	token, err := pki.ParseToken(snap.Swarm().JoinTokens.Worker)
	if err != nil {
		return fmt.Errorf("the backup's join token: %w", err)
	}

	ctx, cancel := context.WithTimeout(ctx, oldManagerTimeout)
	defer cancel()

	group, ctx := errgroup.WithContext(ctx)
	for old := range store.List[*cluster.Node](snap) {
		if old.ManagerStatus == nil {
			continue
		}

		group.Go(func() error {
			client, err := link.JoinDial(ctx, n.machine.Dial, old.ManagerStatus.Addr, token)
			if err != nil {
				return nil
			}

			client.Close()
			return fmt.Errorf("the swarm's manager %s still answers at %s.\n"+
				"A restore would make two swarms. To rehearse, add --drill.\n"+
				"If it is the last manager, run there: shoal swarm init --force-new-cluster",
				old.Description.Hostname, old.ManagerStatus.Addr)
		})
	}
	return group.Wait()
}
