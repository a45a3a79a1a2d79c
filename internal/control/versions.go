package control

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/passwords"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// RotateSecret creates a new version of a secret, which takes over its name, labels and templating. The same write
// updates every service that refers to that name; each then rolls out according to its update config. If the data is
// unchanged, only the services are updated that have an earlier version, as they do after a restore. If ref is an
// earlier version and data is nil, the new version gets the data of that version.
func (c *Control) RotateSecret(ctx context.Context, ref string, data []byte) (*shoalapi.Rotation, error) {
	return c.runRotation(ctx, func(tx *store.Tx, id string) (*shoalapi.Rotation, error) {
		goesBack := data == nil
		old, data, err := findRotation(ctx, tx.Snapshot, ref, data)
		if err != nil {
			return nil, err
		}

		_, isGenerated := tx.Variables(old.Spec.Labels[cluster.LabelStack], false).Secrets[old.Spec.Name]
		if stored, ok := store.Get[*cluster.SecretData](tx.Snapshot, old.ID); ok && bytes.Equal(stored.Data, data) {
			if accepted := old.Clone(); acceptRepeated(ctx, tx.Snapshot, accepted) {
				tx.Write(store.PutSpec(accepted))
			}

			services := updateReferences(tx, old.ID, findOutdatedSecrets(old.Spec.Name, old.ID))
			return &shoalapi.Rotation{
				ID:          old.ID,
				Version:     old.VersionNumber(),
				Updated:     len(services) > 0,
				Services:    services,
				IsGenerated: isGenerated,
			}, nil
		}

		spec := old.Clone().(*cluster.Secret).Spec
		spec.Data = data
		if err := cluster.ValidateSecretSpec(spec, false); err != nil {
			return nil, err
		}

		before := tx.OwnCertificates()
		if err := createSecretVersion(ctx, tx, old, spec, id, cluster.MadeByRotate); err != nil {
			return nil, err
		}

		next, _ := store.Get[*cluster.Secret](tx.Snapshot, id)
		rotation := &shoalapi.Rotation{
			ID:          id,
			Version:     next.Number,
			Updated:     true,
			IsGenerated: isGenerated,
			Certificate: describeRotatedCertificate(tx.Snapshot, spec.Name, before),
			Services:    updateReferences(tx, id, findOutdatedSecrets(spec.Name, id)),
		}
		if !goesBack { // the warning would advise undoing the repair
			rotation.Warnings = warnOfKeptPassword(tx.Snapshot, next, rotation.Services)
		}
		return rotation, nil
	})
}

// findRotation returns the latest version of the secret that a rotation names, and the data for its next version.
func findRotation(ctx context.Context, snap *store.Snapshot, ref string, data []byte) (*cluster.Secret, []byte, error) {
	named, err := findSecretToChange(ctx, snap, ref)
	if err != nil || named.VersionOf == "" {
		return named, data, err
	}
	if data != nil {
		return nil, nil, errSuperseded("secret", named.Spec.Name, named.VersionOf)
	}

	latest, err := findSecretToChange(ctx, snap, named.VersionOf)
	if err != nil {
		return nil, nil, err
	}

	// A secret of that name may have been created again, for another stack.
	if latest.Spec.Labels[cluster.LabelStack] != named.Spec.Labels[cluster.LabelStack] {
		return nil, nil, refusal("secret %s belongs to another stack than %s", named.Spec.Name, latest.Spec.Name)
	}
	return latest, secretVersion(snap, named).data, nil
}

// warnOfKeptPassword returns the warning of a rotation that has given a secret to services with data.
func warnOfKeptPassword(snap *store.Snapshot, next *cluster.Secret, services []string) []string {
	volumes := passwords.ListVolumesOf(snap, services)
	if len(volumes) == 0 {
		return nil
	}

	var names []string
	backups := ""
	for _, v := range volumes {
		names = append(names, v.Name)
		if v.Settings.Backup.Place != "" {
			backups += "\nAfter the change, back it up: shoal volume backup " + homes.Ref(snap, v)
		}
	}

	earlier := ""
	if next.Number > 2 { // the last value may have been a mistake too
		earlier = "\nIf that value was wrong too, choose an earlier one: shoal secret versions " + next.Spec.Name
	}

	return []string{fmt.Sprintf("the data in %s may need the old value, as a database keeps its password. "+
		"Change the password in the program too, or go back: shoal secret rotate --to-version %d %s%s%s",
		text.ListSome(slices.Compact(names), 5), next.Number-1, next.Spec.Name, earlier, backups)}
}

// findOutdatedSecrets returns a search for the references to a secret's name that lack its latest version.
func findOutdatedSecrets(name, latest string) func(*swarm.ContainerSpec) []*string {
	return func(cs *swarm.ContainerSpec) (ids []*string) {
		for _, r := range cs.Secrets {
			if r.SecretName == name && r.SecretID != latest {
				ids = append(ids, &r.SecretID)
			}
		}
		return ids
	}
}

// findSecretToChange is [findTarget] for a request with a value. An operator can read the secrets of their stacks, but
// not one of no stack. The right value for that writes nothing, so the transaction's check would confirm a guess.
func findSecretToChange(ctx context.Context, snap *store.Snapshot, ref string) (*cluster.Secret, error) {
	s, err := findTarget(ctx, snap, "secret", ref, secretName)
	if err == nil && s.Spec.Labels[cluster.LabelStack] == "" {
		err = checkCreation(ctx, snap, s)
	}
	return s, err
}

// RotateConfig creates a new version of a config and updates its services, as [Control.RotateSecret] does. allow is
// [shoalapi.RotateRequest.Allow].
func (c *Control) RotateConfig(
	ctx context.Context,
	ref string,
	data []byte,
	allow ...string,
) (*shoalapi.Rotation, error) {
	return c.runRotation(ctx, func(tx *store.Tx, id string) (*shoalapi.Rotation, error) {
		old, err := findTarget(ctx, tx.Snapshot, "config", ref, configName)
		if err != nil {
			return nil, err
		}
		if old.VersionOf != "" {
			return nil, errSuperseded("config", old.Spec.Name, old.VersionOf)
		}
		if bytes.Equal(old.Spec.Data, data) {
			if accepted := old.Clone(); acceptRepeated(ctx, tx.Snapshot, accepted) {
				tx.Write(store.PutSpec(accepted))
			}

			return &shoalapi.Rotation{ID: old.ID, Version: old.VersionNumber()}, nil
		}

		spec := old.Clone().(*cluster.Config).Spec
		spec.Data = data
		if err := cluster.ValidateConfigSpec(spec, false); err != nil {
			return nil, err
		}
		if err := createConfigVersion(ctx, tx, old, spec, id, cluster.MadeByRotate); err != nil {
			return nil, err
		}

		warnings, err := checkLocks(ctx, tx, false, allow...)
		if err != nil {
			return nil, err
		}

		next, _ := store.Get[*cluster.Config](tx.Snapshot, id)
		return &shoalapi.Rotation{
			ID:       id,
			Version:  next.Number,
			Updated:  true,
			Warnings: warnings,
			Services: updateReferences(tx, id, func(cs *swarm.ContainerSpec) (ids []*string) {
				for _, r := range cs.Configs {
					if r.ConfigName == spec.Name {
						ids = append(ids, &r.ConfigID)
					}
				}

				return ids
			}),
		}, nil
	})
}

// runRotation runs fn in a transaction and passes it the ID for the new version.
func (c *Control) runRotation(
	ctx context.Context,
	fn func(tx *store.Tx, id string) (*shoalapi.Rotation, error),
) (out *shoalapi.Rotation, err error) {
	m, err := c.ActiveManager()
	if err != nil {
		return nil, err
	}

	id := once.RecordID(ctx)
	err = m.Update(ctx, func(tx *store.Tx) (err error) {
		out, err = fn(tx, id)
		return err
	})
	if err == nil && out == nil { // an earlier attempt of this request was applied
		out = reconstructRotation(m.Store.Snapshot(), id)
	}

	return out, err
}

// reconstructRotation rebuilds the result of the rotation that created the version id.
func reconstructRotation(snap *store.Snapshot, id string) *shoalapi.Rotation {
	r := &shoalapi.Rotation{ID: id, Updated: true}
	if s, ok := store.Get[*cluster.Secret](snap, id); ok {
		r.Version = s.VersionNumber()
	}

	if c, ok := store.Get[*cluster.Config](snap, id); ok {
		r.Version = c.VersionNumber()
	}

	for s := range store.List[*cluster.Service](snap) {
		for file := range cluster.SecretAndConfigIDs(&s.Spec.TaskTemplate) {
			if file == id {
				r.Services = append(r.Services, s.ID)
				break
			}
		}
	}

	return r
}

func errSuperseded(kind, name, latest string) error {
	return errdefs.ErrFailedPrecondition.WithMessage(
		kind + " " + name + " is an older version of " + kind + " " + latest + ": rotate that")
}

// isStackRedeploy reports whether an update targets the latest version and comes from the stack that owns it.
func isStackRedeploy(oldLabels, newLabels map[string]string, v cluster.Versioned) bool {
	stack := oldLabels[cluster.LabelStack]
	return stack != "" && newLabels[cluster.LabelStack] == stack && v.VersionOf == ""
}

// createSecretVersion creates a secret that supersedes old and takes over its name.
func createSecretVersion(
	ctx context.Context,
	tx *store.Tx,
	old *cluster.Secret,
	spec swarm.SecretSpec,
	id, madeBy string,
) error {
	prior, next := old.Clone().(*cluster.Secret), &cluster.Secret{}
	prior.Versioned, prior.Spec.Name = supersededIdentity(old.Versioned, spec.Name, func(name string) bool {
		_, taken := tx.SecretByName(name)
		return taken
	})

	next.ID = id
	next.Spec = spec
	next.Number = prior.Number + 1
	next.WrittenBy = NewInputAuthor(ctx)
	next.Lineage = secretVersion(tx.Snapshot, old).nextLineage(tx.Snapshot, madeBy, spec.Data)
	next.Spec.Data = nil

	tx.Write(store.PutSpec(prior))
	tx.Write(store.Create(next))
	createSecretData(tx, id, spec)
	transferName(tx, cluster.KindSecret, spec.Name, id, prior.Spec.Name, old.ID)

	if err := adoptEdgeSecretVersion(tx, spec.Name); err != nil {
		return err
	}
	if consoleUses(tx.Snapshot, spec.Name) {
		return checkConsoleSecrets(tx, tx.Console().Spec)
	}
	return nil
}

// createConfigVersion creates a config that supersedes old and takes over its name.
func createConfigVersion(
	ctx context.Context,
	tx *store.Tx,
	old *cluster.Config,
	spec swarm.ConfigSpec,
	id, madeBy string,
) error {
	prior, next := old.Clone().(*cluster.Config), &cluster.Config{}
	prior.Versioned, prior.Spec.Name = supersededIdentity(old.Versioned, spec.Name, func(name string) bool {
		_, taken := tx.ConfigByName(name)
		return taken
	})

	next.ID = id
	next.Spec = spec
	next.Number = prior.Number + 1
	next.WrittenBy = NewInputAuthor(ctx)
	next.Lineage = configVersion(old).nextLineage(tx.Snapshot, madeBy, spec.Data)

	tx.Write(store.PutSpec(prior))
	tx.Write(store.Create(next))
	transferName(tx, cluster.KindConfig, spec.Name, id, prior.Spec.Name, old.ID)
	return checkEdgeConfigVersion(tx.Snapshot, spec.Name)
}

// supersededIdentity returns the version number and name for a version that is being superseded. It skips numbers
// whose name is already taken.
func supersededIdentity(v cluster.Versioned, name string, taken func(string) bool) (cluster.Versioned, string) {
	n := v.VersionNumber()
	for taken(cluster.VersionedName(name, n)) {
		n++
	}
	return cluster.Versioned{Number: n, VersionOf: name, WrittenBy: v.WrittenBy}, cluster.VersionedName(name, n)
}

// transferName moves the claim on name to newID and claims versionedName for oldID.
func transferName(tx *store.Tx, kind cluster.Kind, name, newID, versionedName, oldID string) {
	cl, ok := store.Get[*cluster.Claim](tx.Snapshot, cluster.ClaimName(kind, name))
	if ok {
		cl = cl.Clone().(*cluster.Claim)
		cl.Owner = newID
		tx.Write(store.PutSpec(cl))
	} else {
		tx.Write(store.Create(&cluster.Claim{ID: cluster.ClaimName(kind, name), Owner: newID, OwnerName: name}))
	}

	tx.Write(store.Create(&cluster.Claim{
		ID:        cluster.ClaimName(kind, versionedName),
		Owner:     oldID,
		OwnerName: versionedName,
	}))
}

// updateReferences sets the IDs that find returns for a container spec to id, stores the services that have any and
// returns their IDs. It does not rerun jobs; they pick up the change on their next run. Nor does it run steps or
// canaries. An update that is unfinished keeps its state and its way back, with both its templates rewritten.
func updateReferences(tx *store.Tx, id string, find func(*swarm.ContainerSpec) []*string) []string {
	referencesOf := func(spec *swarm.ServiceSpec) []*string {
		if spec == nil || spec.TaskTemplate.ContainerSpec == nil {
			return nil
		}
		return find(spec.TaskTemplate.ContainerSpec)
	}

	for old := range store.List[*cluster.Stack](tx.Snapshot) {
		stack := old.Clone().(*cluster.Stack)
		for spec := range stack.Specs() {
			for _, reference := range referencesOf(spec) {
				*reference = id
			}
		}
		if !reflect.DeepEqual(stack, old) {
			tx.Write(store.PutSpec(stack))
		}
	}

	var ids []string
	for old := range store.List[*cluster.Service](tx.Snapshot) {
		isUser := len(referencesOf(&old.Spec)) > 0 ||
			len(referencesOf(old.PreviousSpec)) > 0 && transition.IsUnfinished(tx.Snapshot, old)
		if !isUser {
			continue
		}

		s := old.Clone().(*cluster.Service)
		for _, reference := range slices.Concat(referencesOf(&s.Spec), referencesOf(s.PreviousSpec)) {
			*reference = id
		}

		transition.Rotate(tx.Snapshot, s, old)
		tx.Write(store.PutBoth(s))
		if !spareRuns(tx, s, old) { // a client waits for these
			ids = append(ids, s.ID)
		}
	}

	return ids
}

// spareRuns gives a rotation's references to the tasks of a service that must not run again for it: those that are done,
// and those of a migration that others await. It reports whether no task is left to replace.
func spareRuns(tx *store.Tx, s, old *cluster.Service) bool {
	runsOnce := !status.RestartsAlways(&s.Service) && !cluster.IsJob(&s.Spec)
	if !cluster.IsComposeMode(s.Spec.Labels) || !runsOnce {
		return false
	}

	name := s.Spec.Labels[cluster.LabelStack]
	stack, hasRecord := store.Get[*cluster.Stack](tx.Snapshot, name)
	if !hasRecord {
		stack = &cluster.Stack{ID: name}
	}

	isAwaited := StackSpecs(tx.Snapshot, stack.ID).Awaited()[s.Spec.Name] ||
		slices.ContainsFunc(cmp.Or(stack.Rollout, &cluster.Rollout{}).Changes, func(c *cluster.ServiceChange) bool {
			return c.ID == s.ID && c.IsAwaited // by a service that the rollout has yet to reach
		})

	hasSpared, replaces := false, false
	for t := range tx.TasksByService(s.ID) {
		hasStarted := !cluster.StateBefore(t.Status.State, swarm.TaskStateStarting)
		if t.MatchesService(old) && (t.Status.State == swarm.TaskStateComplete || isAwaited && hasStarted) {
			t = t.Clone().(*cluster.Task)
			c := cluster.CloneSpec(&s.Spec).TaskTemplate.ContainerSpec
			t.Spec.ContainerSpec.Secrets, t.Spec.ContainerSpec.Configs = c.Secrets, c.Configs
			tx.Write(store.PutSpec(t))
			hasSpared = true
		} else if t.WantsToRun() {
			replaces = true
		}
	}
	return hasSpared && !replaces
}

// SecretVersions lists the existing versions of a secret, newest first.
func (c *Control) SecretVersions(ctx context.Context, ref string) ([]shoalapi.FileVersion, error) {
	snap, target, err := readVisible(ctx, c, "secret", ref, secretName)
	if err != nil {
		return nil, err
	}

	var out []shoalapi.FileVersion
	for s := range visible.List[*cluster.Secret](visible.To(ctx), snap) {
		if s.MatchesName(target.BaseName(target.Spec.Name), s.Spec.Name) {
			out = append(out, shoalapi.FileVersion{
				ID:      s.ID,
				Name:    s.Spec.Name,
				Version: s.VersionNumber(),
				Current: s.VersionOf == "",
				Meta:    s.Meta,
			})
		}
	}

	return annotateVersions(visible.To(ctx), snap, out), nil
}

// ConfigVersions lists the existing versions of a config, newest first.
func (c *Control) ConfigVersions(ctx context.Context, ref string) ([]shoalapi.FileVersion, error) {
	snap, target, err := readVisible(ctx, c, "config", ref, configName)
	if err != nil {
		return nil, err
	}

	var out []shoalapi.FileVersion
	for cfg := range visible.List[*cluster.Config](visible.To(ctx), snap) {
		if cfg.MatchesName(target.BaseName(target.Spec.Name), cfg.Spec.Name) {
			out = append(out, shoalapi.FileVersion{
				ID:      cfg.ID,
				Name:    cfg.Spec.Name,
				Version: cfg.VersionNumber(),
				Current: cfg.VersionOf == "",
				Meta:    cfg.Meta,
			})
		}
	}

	return annotateVersions(visible.To(ctx), snap, out), nil
}

// annotateVersions sorts list newest first and fills in which versions are retired, and the services that use each.
func annotateVersions(view visible.View, snap *store.Snapshot, list []shoalapi.FileVersion) []shoalapi.FileVersion {
	slices.SortFunc(list, func(a, b shoalapi.FileVersion) int { return int(b.Version) - int(a.Version) })
	for i := range list {
		list[i].Retired = FindVersion(snap, list[0].ID).hasRetired(snap, FindVersion(snap, list[i].ID).data)
		list[i].Rotated = FindVersion(snap, list[i].ID).Lineage.MadeBy == cluster.MadeByRotate
		list[i].Services = []string{}
		for s := range visible.List[*cluster.Service](view, snap) {
			for id := range cluster.SecretAndConfigIDs(&s.Spec.TaskTemplate) {
				if id == list[i].ID {
					list[i].Services = append(list[i].Services, s.Spec.Name)
					break
				}
			}
		}

		slices.Sort(list[i].Services)
	}

	return visible.Public(view, list)
}
