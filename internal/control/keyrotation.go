package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/disaster"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/volume/restic"
)

// RepositoryMaker creates the backup repository at the given address, and returns it with its new password. It also
// returns that password with an error, since the repository may be half made.
type RepositoryMaker func(cluster.BackupAccess) (cluster.BackupAccess, error)

// successor is a new backup repository of a key rotation.
type successor struct {
	cluster.BackupAccess
	creationError string
}

// KeyRotation describes the unfinished rotation of all keys, if there is one.
func (c *Control) KeyRotation(ctx context.Context) (shoalapi.KeyRotationStatus, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return shoalapi.KeyRotationStatus{}, err
	}
	return disaster.DescribeKeyRotation(snap, m.Store.Now()), nil
}

// ReplaceKeys replaces all keys that the swarm has generated, unless an earlier rotation is unfinished. It creates the
// new backup repositories first, and then writes everything at once, so no new key reaches an old repository.
func (c *Control) ReplaceKeys(ctx context.Context, req shoalapi.KeyRotationRequest, create RepositoryMaker) error {
	if who, ok := roles.PersonFrom(ctx); ok && !slices.Contains([]string{"socket", "certificate", "tcp"}, who.Via) {
		return refusal("this would end your own token or session halfway: run it on a manager, or over SSH")
	}

	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return err
	}

	now := m.Store.Now()
	if disaster.UnfinishedKeyRotation(snap, now) != nil {
		return checkSameRepositories(snap, req)
	}
	if err := checkCanReplaceKeys(snap); err != nil {
		return err
	}

	successors, err := createSuccessors(snap, req, now, create)
	if err != nil {
		return err
	}
	if err := ctx.Err(); err != nil { // the repositories have failed only because the client has left
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error { return writeNewKeys(tx, successors, m.Store.Now()) })
}

// createSuccessors returns the new backup repositories by name. A server that fails must not leave the stolen keys
// valid, so its repository is returned with the cause, to be created later.
func createSuccessors(
	snap *store.Snapshot, req shoalapi.KeyRotationRequest, now time.Time, create RepositoryMaker,
) (map[string]successor, error) {
	planned, err := planSuccessors(snap, req, now)
	if err != nil {
		return nil, err
	}

	successors := map[string]successor{}
	for _, name := range slices.Sorted(maps.Keys(planned)) {
		access, err := create(planned[name])
		switch {
		case err == nil:
			successors[name] = successor{BackupAccess: access}
		case slices.Contains(namedRepositories(req), name):
			// The user may have mistyped an option.
			return nil, fmt.Errorf("%w\nNo key was replaced. To put the new repository elsewhere, add:\n"+
				"    --repository %s=ADDRESS", err, name)
		default:
			successors[name] = successor{BackupAccess: access, creationError: err.Error()}
		}
	}
	return successors, nil
}

// FinishKeyRotation ends a rotation, so that the next request begins another.
func (c *Control) FinishKeyRotation(ctx context.Context) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		stored, ok := store.Get[*cluster.Authority](tx.Snapshot, cluster.SingletonID)
		switch {
		case !ok || stored.KeyRotation == nil:
			return nil
		case stored.Next != nil:
			return refusal("the nodes still trust the old CA: run shoal swarm rotate-keys to wait for them")
		}

		a := cluster.ShallowCopy(stored)
		a.KeyRotation = nil
		tx.Write(store.PutSpec(a))
		return nil
	})
}

func checkCanReplaceKeys(snap *store.Snapshot) error {
	if snap.Swarm().IsDrill() {
		return refusal("this swarm is a drill, and cannot start a backup repository: rotate the keys of production")
	}
	if snap.Swarm().IsRestoring() {
		return refusal("the swarm is still being restored: wait for that")
	}

	// A stolen machine looks like one that is down, and the old CA would stay valid for its sake.
	var absent []string
	for n := range store.List[*cluster.Node](snap) {
		if n.Status.State != swarm.NodeStateReady {
			absent = append(absent, cmp.Or(n.Description.Hostname, n.ID))
		}
	}
	if len(absent) > 0 {
		return refusal("every node gets new keys, but these are not ready: %s.\n"+
			"Start them, or remove them with shoal node demote and shoal node rm --force", text.ListSome(absent, 5))
	}

	return nil
}

// checkSameRepositories refuses a repeated request that asks for other repositories than the first one has made.
func checkSameRepositories(snap *store.Snapshot, req shoalapi.KeyRotationRequest) error {
	for _, name := range namedRepositories(req) {
		p, err := findBackupPlace(snap, name)
		if err != nil {
			return err
		}

		asked := p.Spec
		asked.Address = cmp.Or(req.Addresses[name], asked.Address)
		asked.KeySecret = cmp.Or(req.KeySecrets[name], asked.KeySecret)
		if asked != p.Spec {
			return refusal("an unfinished rotation has moved %s to %s.\nFinish that first: shoal swarm rotate-keys",
				name, p.Spec.Address)
		}
	}
	return nil
}

func namedRepositories(req shoalapi.KeyRotationRequest) []string {
	return slices.Concat(slices.Sorted(maps.Keys(req.Addresses)), slices.Sorted(maps.Keys(req.KeySecrets)))
}

// planSuccessors returns the way to each new backup repository, by name and without a password.
func planSuccessors(
	snap *store.Snapshot, req shoalapi.KeyRotationRequest, now time.Time,
) (map[string]cluster.BackupAccess, error) {
	for _, name := range namedRepositories(req) {
		if err := checkTakesBackups(snap, name); err != nil {
			return nil, err
		}
	}

	successors := map[string]cluster.BackupAccess{}
	for old := range store.List[*cluster.BackupPlace](snap) {
		if old.Spec.Retired {
			continue
		}

		spec := old.Spec
		spec.Address = cmp.Or(req.Addresses[spec.Name], restic.SuccessorAddress(snap.BackupAccess(old), now))
		if host := restic.HostOf(spec.Address); host != restic.HostOf(old.Spec.Address) {
			spec.HostKey, spec.KeySecret = "", "" // one server's key is not sent to another
		}
		spec.KeySecret = cmp.Or(req.KeySecrets[spec.Name], spec.KeySecret)

		if _, ok := snap.SecretByName(spec.KeySecret); spec.KeySecret != "" && !ok {
			return nil, invalidArgument("--key-secret must be the name of a secret: see shoal secret ls")
		}
		if spec.AppendOnly && !spec.UsesREST() {
			return nil, invalidArgument("backup repository %s is append-only, so it needs a rest: address", spec.Name)
		}
		successors[spec.Name] = snap.BackupAccess(&cluster.BackupPlace{Spec: spec})
	}

	if snap.Count(cluster.KindBackupPlace)+len(successors) > 2*maxBackupPlaces {
		return nil, refusal("there are too many old backup repositories: remove some with shoal backup rm")
	}
	return successors, nil
}

func writeNewKeys(tx *store.Tx, successors map[string]successor, now time.Time) error {
	if err := checkCanReplaceKeys(tx.Snapshot); err != nil {
		return err
	}
	if err := replaceNodeKeys(tx, now); err != nil {
		return err
	}
	if err := replaceTeamKeys(tx); err != nil {
		return err
	}

	replaceEdgeKeys(tx)
	disaster.PauseForKeyRotation(tx, now)
	return replaceRepositories(tx, successors, now)
}

// replaceNodeKeys begins a rotation of the CA, and replaces the join tokens and the unlock key. Each node replaces its
// TLS and WireGuard keys when it renews its certificate.
func replaceNodeKeys(tx *store.Tx, now time.Time) (err error) {
	stored, ok := store.Get[*cluster.Authority](tx.Snapshot, cluster.SingletonID)
	if !ok {
		return errors.New("the swarm has no certificate authority")
	}

	a, s := cluster.ShallowCopy(stored), cluster.ShallowCopy(tx.Swarm())
	a.KeyRotation = &cluster.KeyRotation{Began: now.Unix(), Epoch: s.Epoch}
	a.Next, err = pki.NewNextRoot(stored, time.Now())
	if err != nil {
		return err
	}
	a.Next.Began = now

	s.TLSInfo, err = pki.TLSInfo(a)
	if err != nil {
		return err
	}
	s.RootRotationInProgress = true

	// The end of the CA's rotation brings new join tokens too, but the stolen ones must not work until then.
	s.JoinTokens = swarm.JoinTokens{Worker: pki.NewToken(a.Cert), Manager: pki.NewToken(a.Cert)}
	a.OneTimeTokens = nil

	tx.Write(store.PutSpec(a))
	tx.Write(store.PutBoth(s))
	setUnlockKey(tx, s.Spec.EncryptionConfig.AutoLockManagers, true)
	return nil
}

// replaceTeamKeys ends all sessions and tokens, and replaces a self-signed console's CA. It also clears passwords,
// invitations and second factors, because an intruder may have chosen them, and has read the factors' keys.
func replaceTeamKeys(tx *store.Tx) (err error) {
	endAllSessions(tx)
	for stored := range store.List[*cluster.Account](tx.Snapshot) {
		if stored.IsUser() {
			a := cluster.ShallowCopy(stored)
			a.PasswordHash, a.Invitation, a.InvitedUntil = "", "", time.Time{}
			a.SecondFactor = nil
			tx.Write(store.PutSpec(a))
		}
	}

	if stored := tx.Console(); stored != nil && stored.CA.Cert != "" {
		console := cluster.ShallowCopy(stored)
		console.CA, err = pki.NewListenerCA(time.Now())
		if err != nil {
			return err
		}
		tx.Write(store.PutSpec(console))
	}
	return nil
}

// replaceEdgeKeys has the edge open a new ACME account, and order all certificates again with new keys. The old
// certificates serve until then.
func replaceEdgeKeys(tx *store.Tx) {
	if stored, ok := store.Get[*cluster.Edge](tx.Snapshot, cluster.SingletonID); ok {
		edge := cluster.ShallowCopy(stored)
		if edge.Spec.EABKeyID == "" { // an external account's binding may work only once
			edge.AccountKey = nil
		}
		tx.Write(store.PutBoth(edge)) // which restarts the orders
	}

	for stored := range store.List[*cluster.Certificate](tx.Snapshot) {
		cert := cluster.ShallowCopy(stored)
		cert.CA, cert.RenewAt = "", time.Time{} // without its CA, no renewal advice can postpone the order
		tx.Write(store.PutSpec(cert))
	}
}

// replaceRepositories gives each repository's name to its successor, keeps the old one for restores under another
// name, and asks for a backup of every volume.
func replaceRepositories(tx *store.Tx, successors map[string]successor, now time.Time) error {
	taken := map[string]bool{}
	for p := range store.List[*cluster.BackupPlace](tx.Snapshot) {
		taken[p.Spec.Name] = true
	}

	for old := range store.List[*cluster.BackupPlace](tx.Snapshot) {
		if old.Spec.Retired {
			continue
		}

		next, ok := successors[old.Spec.Name]
		if !ok {
			return refusal("backup repository %s was added meanwhile: repeat the command", old.Spec.Name)
		}

		retired := &cluster.BackupPlace{Spec: old.Spec, Password: old.Password}
		retired.Spec.Retired = true
		name := fmt.Sprintf("%.40s-until-%s", old.Spec.Name, now.UTC().Format(time.DateOnly))
		retired.Spec.Name = name
		for n := 2; taken[retired.Spec.Name]; n++ {
			retired.Spec.Name = fmt.Sprintf("%s-%d", name, n)
		}
		taken[retired.Spec.Name] = true
		tx.Write(store.Create(retired))

		p := cluster.ShallowCopy(old)
		p.Spec, p.Password, p.Saves = next.BackupPlaceSpec, next.Password, cluster.SwarmSaves{}
		p.CreationError = next.creationError
		if restic.HostOf(p.Spec.Address) != restic.HostOf(old.Spec.Address) {
			p.Protections = nil
		}
		tx.Write(store.PutBoth(p))
	}

	for stored := range store.List[*cluster.Volume](tx.Snapshot) {
		if stored.Moving != nil && stored.Moving.Source == cluster.SourceBackup {
			return refusal("volume %s is being restored: wait for that", stored.Name)
		}
		if stored.HoldsDump && stored.Settings.Backup.Place != "" {
			return refusal("volume %s holds a restored dump, which the first backup with the new keys would overwrite.\n"+
				"Load the dump, and then run: shoal volume backup %[1]s", stored.Name)
		}
		if stored.Settings.Backup.Place != "" {
			requestBackup(tx, stored, true)
		}
	}
	return nil
}
