package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/disaster"
	"shoal.dev/shoal/internal/volume/homes"
)

const (
	maxBackupPlaces        = 100
	maxBackupPasswordBytes = 1024
	defaultRetention       = "7d,4w,12m"
)

// BackupPlaces lists the backup places by name.
func (c *Control) BackupPlaces(ctx context.Context) ([]cluster.BackupPlaceSpec, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	all := []cluster.BackupPlaceSpec{}
	for p := range store.List[*cluster.BackupPlace](snap) {
		all = append(all, p.Spec)
	}
	return all, nil
}

// BackupAccess returns a place with its password and key.
func (c *Control) BackupAccess(ctx context.Context, name string) (cluster.BackupAccess, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return cluster.BackupAccess{}, err
	}

	p, err := findBackupPlace(snap, name)
	if err != nil {
		return cluster.BackupAccess{}, err
	}
	return snap.BackupAccess(p), nil
}

func findBackupPlace(snap *store.Snapshot, name string) (*cluster.BackupPlace, error) {
	p, ok := store.Get[*cluster.BackupPlace](snap, name)
	if !ok {
		return nil, errdefs.ErrNotFound.WithMessage(
			fmt.Sprintf("there is no backup repository %q: see shoal backup ls, or shoal backup create", name))
	}
	return p, nil
}

// checkTakesBackups returns an error unless the place exists, and the swarm still writes to it.
func checkTakesBackups(snap *store.Snapshot, name string) error {
	p, err := findBackupPlace(snap, name)
	if err == nil && p.Spec.Retired {
		return refuseRetiredPlace(name)
	}
	return err
}

func refuseRetiredPlace(name string) error {
	return refusal("backup repository %s is read-only since a key rotation: choose another from shoal backup ls", name)
}

// errOnlyChecking ends a transaction that would have succeeded.
var errOnlyChecking = errors.New("only checking")

// PutBackupPlace creates a place, or changes the way to one. It calls prepare, which contacts the place, once nothing
// else stands in the way, and writes the record only if that succeeds. prepare is told whether it may create the
// repository, which an update may only if a key rotation has failed to.
func (c *Control) PutBackupPlace(
	ctx context.Context,
	req cluster.BackupPlaceRequest,
	create bool,
	prepare func(access cluster.BackupAccess, mayCreate bool) (cluster.BackupPlaceResult, error),
) (result cluster.BackupPlaceResult, err error) {
	m, err := c.ActiveManager()
	if err != nil {
		return result, err
	}

	var access cluster.BackupAccess
	var cover cluster.BackupCover
	var mayCreate bool
	err = m.Update(ctx, func(tx *store.Tx) error {
		mayCreate = create || disaster.AwaitsCreation(tx.Snapshot, req.Name)
		p, err := writeBackupPlace(tx, req, create, 0)
		if err != nil {
			return err
		}

		access, cover = tx.BackupAccess(p), p.Cover
		return errOnlyChecking
	})
	if !errors.Is(err, errOnlyChecking) {
		return result, err
	}

	result, err = prepare(access, mayCreate)
	if err != nil {
		return result, err
	}

	req.HostKey, req.AppendOnly, result.Cover = result.HostKey, result.AppendOnly, cover
	return result, m.Update(ctx, func(tx *store.Tx) error {
		_, err := writeBackupPlace(tx, req, create, result.Generation)
		return err
	})
}

func writeBackupPlace(
	tx *store.Tx, req cluster.BackupPlaceRequest, create bool, generation int64,
) (*cluster.BackupPlace, error) {
	if s, ok := tx.SecretByName(req.KeySecret); ok {
		touchNameClaims(tx, cluster.KindSecret, map[string]string{s.ID: s.Spec.Name})
	} else if req.KeySecret != "" {
		return nil, invalidArgument("--key-secret must be the name of a secret: see shoal secret ls")
	}

	p, err := draftBackupPlace(tx, req, create)
	if err != nil {
		return nil, err
	}

	write := store.PutSpec
	switch {
	case create:
		write = store.Create
	case p.Spec.Address != req.Address, p.CreationError != "": // another repository may lack them
		write, p.Saves, p.Protections = store.PutBoth, cluster.SwarmSaves{}, nil
	case req.AcceptUnprotected, p.Spec.AppendOnly != req.AppendOnly: // the next probe finds those that still hold
		write, p.Protections = store.PutBoth, nil
	}

	if p.CreationError != "" {
		p.CreationError = ""
		requestMissedBackups(tx, req.Name)
	}

	req.Retired = p.Spec.Retired
	p.Spec, p.Generation = req.BackupPlaceSpec, max(p.Generation, generation)
	if err := changeCover(tx.Snapshot, &p.Cover, req); err != nil {
		return nil, err
	}

	switch {
	case p.Spec.Retired && (p.Cover.Records || p.Cover.All):
		return nil, refuseRetiredPlace(p.Spec.Name)
	case p.Spec.AppendOnly && !p.Spec.UsesREST():
		return nil, invalidArgument("--append-only needs an address of the form rest:https://HOST[/PATH]")
	}

	tx.Write(write(p))
	return p, nil
}

// requestMissedBackups asks for the backups that a key rotation could not make, because their repository was missing.
func requestMissedBackups(tx *store.Tx, place string) {
	for v := range store.List[*cluster.Volume](tx.Snapshot) {
		// A backup would overwrite a restored dump.
		if v.Settings.Backup.Place == place && !v.HoldsDump && checkCanBackUp(tx.Snapshot, v) == nil {
			requestBackup(tx, v, true)
		}
	}
}

// draftBackupPlace returns a copy of the place's record, or a new one. A new place keeps the cluster state.
func draftBackupPlace(tx *store.Tx, req cluster.BackupPlaceRequest, create bool) (*cluster.BackupPlace, error) {
	if create {
		p := &cluster.BackupPlace{Password: req.Password}
		p.Cover.Records = true
		return p, checkNewBackupPlace(tx, req)
	}

	old, err := findBackupPlace(tx.Snapshot, req.Name)
	if err != nil {
		return nil, err
	}
	return cluster.ShallowCopy(old), nil
}

// changeCover applies a request. All volumes imply the records, unless it says otherwise.
func changeCover(snap *store.Snapshot, cover *cluster.BackupCover, req cluster.BackupPlaceRequest) error {
	if req.All != nil {
		cover.All, cover.Records = *req.All, cover.Records || *req.All
	}
	if req.Records != nil {
		cover.Records = *req.Records
	}

	if other := homes.PlaceForAll(snap); cover.All && other != nil && other.Spec.Name != req.Name {
		return refusal("all volumes go to %s already. To end that: shoal backup update --all=false %[1]s",
			other.Spec.Name)
	}

	keep := req.Keep
	old, exists := store.Get[*cluster.BackupPlace](snap, req.Name)
	if (cover.Records || cover.All) && (!exists || old.Cover == cluster.BackupCover{}) {
		keep = cmp.Or(keep, defaultRetention)
	}
	if keep == "" {
		return nil
	}

	var parsed cluster.VolumeSettings
	err := parsed.Apply(map[string]string{cluster.LabelKeep: keep})
	cover.Keep = parsed.Backup.Keep
	return err
}

func checkNewBackupPlace(tx *store.Tx, req cluster.BackupPlaceRequest) error {
	if err := cluster.CheckBackupPlaceName(req.Name); err != nil {
		return err
	}
	if _, ok := store.Get[*cluster.BackupPlace](tx.Snapshot, req.Name); ok {
		return errdefs.ErrAlreadyExists.WithMessage(
			"backup repository " + req.Name + " already exists: change it with shoal backup update")
	}
	if p := req.Password; p == "" || len(p) > maxBackupPasswordBytes || strings.ContainsFunc(p, unicode.IsControl) {
		return invalidArgument("the password must be one line of 1 to %d bytes in UTF-8", maxBackupPasswordBytes)
	}

	return checkRoom[*cluster.BackupPlace](tx, "backup repositories", maxBackupPlaces)
}

// RemoveBackupPlace forgets a place that no volume uses. The repository stays as it is.
func (c *Control) RemoveBackupPlace(ctx context.Context, name string) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		p, err := findBackupPlace(tx.Snapshot, name)
		if err != nil {
			return err
		}

		for v := range store.List[*cluster.Volume](tx.Snapshot) {
			if v.Moving != nil && v.Moving.Backup.Place == name {
				return refusal("volume %s is being restored from %s: wait for that", v.Name, name)
			}
			if v.Settings.Backup.Place == name && homes.HoldsData(v) {
				return refusal("volume %s is backed up to %s. To end that: shoal volume update --backup none %s",
					v.Name, name, homes.Ref(tx.Snapshot, v))
			}
		}

		tx.Write(store.Delete(p))
		return nil
	})
}

// checkBackupLabels refuses a place that does not exist, unless the service has named it before. old may be nil.
func checkBackupLabels(snap *store.Snapshot, s, old *cluster.Service) error {
	for _, place := range labeledPlaces(s) {
		err := checkTakesBackups(snap, place)
		if err != nil && (old == nil || !slices.Contains(labeledPlaces(old), place)) {
			return invalidArgument("label %s: %v", cluster.LabelBackup, err)
		}
	}
	return nil
}

func labeledPlaces(s *cluster.Service) (places []string) {
	for _, m := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
		var settings cluster.VolumeSettings
		if settings.Apply(cluster.SettingLabels(m)) == nil && settings.Backup.Place != "" {
			places = append(places, settings.Backup.Place)
		}
	}
	return places
}

// checkBackupChange refuses changed settings under which no backup would be made, unless that is their purpose.
func checkBackupChange(snap *store.Snapshot, old, next cluster.BackupSettings) error {
	switch {
	case next == old:
	case next.Place != "":
		return checkTakesBackups(snap, next.Place)
	case old.Place == "":
		return invalidArgument("the volume is not backed up: add --backup PLACE")
	}
	return nil
}

// BackUpVolume asks a volume's home for a backup now, and returns the request's number. It does not wait.
func (c *Control) BackUpVolume(ctx context.Context, req cluster.VolumeRequest) (uint64, error) {
	m, err := c.ActiveManager()
	if err != nil {
		return 0, err
	}

	err = m.Update(ctx, func(tx *store.Tx) error {
		stored, err := findVolume(tx.Snapshot, req.Volume)
		if err != nil {
			return err
		}
		if err := checkCanBackUp(tx.Snapshot, stored); err != nil {
			return refusal("volume %s %v", stored.Name, err)
		}

		requestBackup(tx, stored, req.Test)
		return nil
	})
	if err != nil {
		return 0, err
	}

	v, err := findVolume(m.Store.Snapshot(), req.Volume) // a repeated request skips the transaction
	if err != nil {
		return 0, err
	}
	return v.BackupRequests.Count, nil
}

func requestBackup(tx *store.Tx, stored *cluster.Volume, withTest bool) {
	// After `swarm restore`, the home may have answered more requests than the record knows of.
	v := cluster.ShallowCopy(stored)
	v.BackupRequests.Count = max(v.BackupRequests.Count, v.BackupState().Answered) + 1
	v.HoldsDump = false
	if withTest {
		v.BackupRequests.LastTest = v.BackupRequests.Count
	}

	tx.Write(store.PutSpec(v))
}

func checkCanBackUp(snap *store.Snapshot, v *cluster.Volume) error {
	switch {
	case snap.Swarm().IsDrill():
		return errors.New("gets no backups in a drill")
	case v.Settings.Backup.Place == "":
		return fmt.Errorf("has no backup repository. To set one: shoal volume update --backup PLACE %s",
			homes.Ref(snap, v))
	case homes.IsLost(snap, v):
		return errors.New(homes.DescribeLoss(snap, v))
	case v.Moving != nil:
		return errors.New("is being moved or restored: wait for that")
	}
	return nil
}

// RestoreVolume starts to replace a volume's data with a backup, and returns the move's ID. With req.New it creates
// the volume, which the first service to mount its name then takes.
func (c *Control) RestoreVolume(ctx context.Context, req cluster.VolumeRequest) (string, error) {
	if valid, _ := regexp.MatchString(`^[0-9a-f]{8,64}$`, req.Backup.ID); !valid {
		return "", invalidArgument("invalid backup ID %q: see shoal backup ls PLACE", req.Backup.ID)
	}
	if _, err := c.BackupAccess(ctx, req.Backup.Place); err != nil {
		return "", err
	}

	if req.New {
		id := once.RecordID(ctx)
		return id, c.createVolume(ctx, req, &cluster.VolumeMove{
			ID:        id,
			Source:    cluster.SourceBackup,
			Backup:    req.Backup,
			Step:      cluster.StepCopying,
			Requested: true,
		})
	}

	return c.beginMove(ctx, req, cluster.SourceBackup, prepareRestore)
}

func prepareRestore(tx *store.Tx, g *homes.Group, to *cluster.Node) error {
	v := g.Volumes[0]
	isUp := func(node string) bool { return homes.IsUp(tx.Snapshot, node) }
	switch lost := homes.IsLost(tx.Snapshot, v); {
	case lost && slices.ContainsFunc(homes.CopyNodes(v), isUp):
		return errors.New("that would overwrite the volume replicas, which are all that is left of its latest data; " +
			"run shoal volume recover first")
	case !isUp(to.ID):
		return errors.New("that node is down; choose another with --to")
	case !lost && to.ID != v.Home:
		return errors.New("restore it without --to, then use shoal volume move")
	}

	*g = *g.Only(func(other *cluster.Volume) bool { return other == v })
	return errors.Join(g.CheckTasks(), g.CheckVacancy(to))
}
