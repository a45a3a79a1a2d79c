package control

import (
	"bytes"
	"context"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/once"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/passwords"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/text"
)

func secretName(s *cluster.Secret) string { return s.Spec.Name }
func configName(c *cluster.Config) string { return c.Spec.Name }

// Secrets lists the secrets without their payloads.
func (c *Control) Secrets(ctx context.Context, f map[string][]string) ([]swarm.Secret, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	match, err := newAnnotationFilter(f)
	if err != nil {
		return nil, err
	}

	view, out := visible.To(ctx), []swarm.Secret{}
	for s := range visible.List[*cluster.Secret](view, snap) {
		if match(s.ID, view.Annotations(s.Spec.Annotations)) {
			out = append(out, view.Secret(s.Clone().(*cluster.Secret).Secret))
		}
	}

	return out, nil
}

// Configs lists the configs.
func (c *Control) Configs(ctx context.Context, f map[string][]string) ([]swarm.Config, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	match, err := newAnnotationFilter(f)
	if err != nil {
		return nil, err
	}

	view, out := visible.To(ctx), []swarm.Config{}
	for cfg := range visible.List[*cluster.Config](view, snap) {
		if match(cfg.ID, view.Annotations(cfg.Spec.Annotations)) {
			out = append(out, view.Config(cfg.Clone().(*cluster.Config).Config))
		}
	}

	return out, nil
}

// newAnnotationFilter returns a predicate for the list filters of secrets and configs.
func newAnnotationFilter(f map[string][]string) (func(id string, a swarm.Annotations) bool, error) {
	filter := filters(f)
	if err := filter.checkKeys("id", "name", "names", "label"); err != nil {
		return nil, err
	}

	return func(id string, a swarm.Annotations) bool {
		return filter.matchAny("id", prefixOf(id)) && filter.matchAny("name", prefixOf(a.Name)) &&
			filter.matchAny("names", func(v string) bool { return v == a.Name }) &&
			filter.matchLabels("label", a.Labels)
	}, nil
}

// Secret returns a secret without its payload.
func (c *Control) Secret(ctx context.Context, ref string) (*swarm.Secret, error) {
	_, s, err := readVisible(ctx, c, "secret", ref, secretName)
	if err != nil {
		return nil, err
	}

	return new(visible.To(ctx).Secret(s.Clone().(*cluster.Secret).Secret)), nil
}

// Config returns a config.
func (c *Control) Config(ctx context.Context, ref string) (*swarm.Config, error) {
	_, cfg, err := readVisible(ctx, c, "config", ref, configName)
	if err != nil {
		return nil, err
	}

	return new(visible.To(ctx).Config(cfg.Clone().(*cluster.Config).Config)), nil
}

// CreateSecret creates a secret and returns its ID.
func (c *Control) CreateSecret(ctx context.Context, spec swarm.SecretSpec) (string, error) {
	m, err := c.ActiveManager()
	if err != nil {
		return "", err
	}
	if err := cluster.ValidateSecretSpec(spec, m.isDeploy); err != nil {
		return "", err
	}

	s := &cluster.Secret{}
	s.ID = once.RecordID(ctx)
	s.Spec = spec
	s.Spec.Data = nil

	return s.ID, m.Update(ctx, func(tx *store.Tx) error {
		if err := checkCreation(ctx, tx.Snapshot, s); err != nil {
			return err
		}
		if old, ok := tx.SecretByName(spec.Name); ok {
			message := "secret " + spec.Name + " already exists"
			if old.Spec.Labels[cluster.LabelKept] != "" && visible.To(ctx).Sees(tx.Snapshot, old) {
				message += ": a removed stack's data may need it; if not, run 'shoal secret rm " + spec.Name + "'"
			}
			return errdefs.ErrAlreadyExists.WithMessage(message)
		}

		s.WrittenBy = NewInputAuthor(ctx)
		tx.Write(store.Create(s.Clone()))
		createSecretData(tx, s.ID, spec)
		tx.Write(store.Create(&cluster.Claim{
			ID:        cluster.ClaimName(cluster.KindSecret, spec.Name),
			Owner:     s.ID,
			OwnerName: spec.Name,
		}))
		return nil
	})
}

// createSecretData stores a new secret's payload, unless a driver provides it.
func createSecretData(tx *store.Tx, id string, spec swarm.SecretSpec) {
	if spec.Driver == nil {
		tx.Write(store.Create(&cluster.SecretData{ID: id, Data: bytes.Clone(spec.Data)}))
	}
}

// CreateConfig creates a config and returns its ID.
func (c *Control) CreateConfig(ctx context.Context, spec swarm.ConfigSpec) (string, error) {
	m, err := c.ActiveManager()
	if err != nil {
		return "", err
	}
	if err := cluster.ValidateConfigSpec(spec, m.isDeploy); err != nil {
		return "", err
	}

	cfg := &cluster.Config{}
	cfg.ID = once.RecordID(ctx)
	cfg.Spec = spec

	return cfg.ID, m.Update(ctx, func(tx *store.Tx) error {
		if err := checkCreation(ctx, tx.Snapshot, cfg); err != nil {
			return err
		}
		if _, ok := tx.ConfigByName(spec.Name); ok {
			return errdefs.ErrAlreadyExists.WithMessage("config " + spec.Name + " already exists")
		}

		cfg.WrittenBy = NewInputAuthor(ctx)
		tx.Write(store.Create(cfg.Clone()))
		tx.Write(store.Create(&cluster.Claim{
			ID:        cluster.ClaimName(cluster.KindConfig, spec.Name),
			Owner:     cfg.ID,
			OwnerName: spec.Name,
		}))
		return nil
	})
}

func errOnlyLabels() error { return invalidArgument("only updates to Labels are allowed") }

// UpdateSecret replaces a secret's labels if version is current. A spec without data leaves the payload unchanged.
//
// As in Docker, a different payload is rejected, with one exception: redeploying the secret's own stack creates a new
// version, unless a rotation has replaced that payload. The deploy then updates the services itself.
func (c *Control) UpdateSecret(ctx context.Context, ref string, version uint64, spec swarm.SecretSpec) error {
	return c.changeSecret(ctx, ref, version, spec, false)
}

// UpdateSecretAsDocker is [Control.UpdateSecret] for a client that shows no plan. Its users rely on Docker's refusal to
// keep a database's password, so the exception holds only while no service with data uses the secret.
func (c *Control) UpdateSecretAsDocker(ctx context.Context, ref string, version uint64, spec swarm.SecretSpec) error {
	return c.changeSecret(ctx, ref, version, spec, true)
}

func (c *Control) changeSecret(
	ctx context.Context,
	ref string,
	version uint64,
	spec swarm.SecretSpec,
	guardsData bool,
) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	newID := cluster.NewID() // used only if a new version is created
	return m.updateUnlessProtected(ctx, func(tx *store.Tx) error {
		old, err := findSecretToChange(ctx, tx.Snapshot, ref)
		if err != nil {
			return err
		}

		data, _ := store.Get[*cluster.SecretData](tx.Snapshot, old.ID)
		switch {
		case old.Version.Index != version:
			return errOutOfSequence()
		case spec.Name != old.Spec.Name:
			return errOnlyLabels()
		case spec.Data != nil && (data == nil || !bytes.Equal(spec.Data, data.Data)),
			spec.Driver != nil && !reflect.DeepEqual(spec.Driver, old.Spec.Driver):
			err := secretVersion(tx.Snapshot, old).checkRedeploy(tx.Snapshot, old.Spec.Labels, spec.Labels, spec.Data)
			if err != nil {
				return err
			}
			if user := findUserWithData(tx.Snapshot, old); guardsData && user != "" {
				return invalidArgument("%[1]s: secret %[2]s has another value, which the data of service %[3]s may "+
					"need: put that value back into the file, or change it with 'shoal secret rotate %[2]s FILE'",
					errOnlyLabels(), old.Spec.Name, user)
			}

			if err := cluster.ValidateSecretSpec(spec, m.isDeploy); err != nil {
				return err
			}
			return createSecretVersion(ctx, tx, old, spec, newID, cluster.MadeByDeploy)
		}

		s := old.Clone().(*cluster.Secret)
		s.Spec.Labels = spec.Labels
		if err := checkEdgeSecretLabels(tx.Snapshot, s); err != nil {
			return err
		}

		confirmByDeploy(&s.Lineage, spec.Labels, spec.Data)
		isAccepted := spec.Data != nil && acceptRepeated(ctx, tx.Snapshot, s)
		if !maps.Equal(s.Spec.Labels, old.Spec.Labels) || s.Lineage.MadeBy != old.Lineage.MadeBy || isAccepted {
			tx.Write(store.PutSpec(s))
		}
		return nil
	})
}

// findUserWithData returns the name of a service of the secret's stack that uses it and keeps data, or "".
func findUserWithData(snap *store.Snapshot, secret *cluster.Secret) string {
	refersToIt := func(r *swarm.SecretReference) bool { return r.SecretName == secret.Spec.Name }
	for _, s := range snap.StackServices(secret.Spec.Labels[cluster.LabelStack]) {
		c := s.Spec.TaskTemplate.ContainerSpec
		if c == nil || !slices.ContainsFunc(c.Secrets, refersToIt) {
			continue
		}

		// In the mode compose, the volumes of an image keep data without a mount.
		if slices.ContainsFunc(c.Mounts, cluster.HoldsData) || len(passwords.ListVolumesOf(snap, []string{s.ID})) > 0 {
			return s.Spec.Name
		}
	}
	return ""
}

// UpdateConfig replaces a config's labels if version is current. It treats new data as [Control.UpdateSecret] does.
func (c *Control) UpdateConfig(ctx context.Context, ref string, version uint64, spec swarm.ConfigSpec) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	newID := cluster.NewID()
	return m.Update(ctx, func(tx *store.Tx) error {
		old, err := findTarget(ctx, tx.Snapshot, "config", ref, configName)
		if err != nil {
			return err
		}

		switch {
		case old.Version.Index != version:
			return errOutOfSequence()
		case spec.Name != old.Spec.Name:
			return errOnlyLabels()
		case spec.Data != nil && !bytes.Equal(spec.Data, old.Spec.Data):
			err := configVersion(old).checkRedeploy(tx.Snapshot, old.Spec.Labels, spec.Labels, spec.Data)
			if err != nil {
				return err
			}

			if err := cluster.ValidateConfigSpec(spec, m.isDeploy); err != nil {
				return err
			}

			err = createConfigVersion(ctx, tx, old, spec, newID, cluster.MadeByDeploy)
			if err != nil || m.isDeploy { // a deploy is checked as a whole, with what its user allows
				return err
			}

			_, err = checkLocks(ctx, tx, false)
			return err
		}

		n := old.Clone().(*cluster.Config)
		n.Spec.Labels = spec.Labels
		confirmByDeploy(&n.Lineage, spec.Labels, spec.Data)
		isAccepted := spec.Data != nil && acceptRepeated(ctx, tx.Snapshot, n)
		if !maps.Equal(n.Spec.Labels, old.Spec.Labels) || n.Lineage.MadeBy != old.Lineage.MadeBy || isAccepted {
			tx.Write(store.PutSpec(n))
		}
		return nil
	})
}

// RemoveSecret removes a secret and its payload, unless something uses it.
func (c *Control) RemoveSecret(ctx context.Context, ref string) error {
	return c.KeepOrRemoveSecret(ctx, ref, "")
}

// KeepOrRemoveSecret is [Control.RemoveSecret], unless keptFor is a value of [cluster.LabelKept]. The secret then stays
// with that label.
func (c *Control) KeepOrRemoveSecret(ctx context.Context, ref, keptFor string) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	return m.updateUnlessProtected(ctx, func(tx *store.Tx) error {
		s, err := findTarget(ctx, tx.Snapshot, "secret", ref, secretName)
		if err != nil {
			return err
		}
		if err := checkSecretUnused(ctx, tx.Snapshot, s); err != nil {
			return err
		}

		data, hasData := store.Get[*cluster.SecretData](tx.Snapshot, s.ID)
		if hasData {
			keepGeneratedValue(tx, s, data.Data)
		}
		if keptFor != "" {
			kept := s.Clone().(*cluster.Secret)
			kept.Spec.Labels[cluster.LabelKept] = keptFor
			tx.Write(store.PutSpec(kept))
			return nil
		}

		tx.Write(store.Delete(s))
		if hasData {
			tx.Write(store.Delete(data))
		}
		releaseClaim(tx, cluster.ClaimName(cluster.KindSecret, s.Spec.Name), s.ID)
		return nil
	})
}

func checkSecretUnused(ctx context.Context, snap *store.Snapshot, s *cluster.Secret) error {
	if err := checkUnused(ctx, snap, "secret", s.Spec.Name, func(c *swarm.ContainerSpec) bool {
		return slices.ContainsFunc(c.Secrets, func(r *swarm.SecretReference) bool { return r.SecretID == s.ID })
	}); err != nil {
		return err
	}
	if err := checkEdgeSecretUnused(snap, s); err != nil {
		return err
	}
	if user := snap.FindSecretUser(s.Spec.Name); user != "" {
		return invalidArgument("secret '%s' is in use by %s", s.Spec.Name, user)
	}
	return nil
}

// maxKeptSecret is the size limit of a value in [cluster.Variables.Secrets], in bytes.
const maxKeptSecret = 4 << 10

// keepGeneratedValue saves the last value of a generated secret that is being removed, since it may have been rotated.
func keepGeneratedValue(tx *store.Tx, s *cluster.Secret, value []byte) {
	old := tx.Variables(s.Spec.Labels[cluster.LabelStack], false)
	kept, isGenerated := old.Secrets[s.Spec.Name]
	if !isGenerated || bytes.Equal(kept, value) {
		return
	}

	record := old.Clone().(*cluster.Variables)
	record.Secrets[s.Spec.Name] = value
	if len(value) > maxKeptSecret { // it has come from a file, and the retired value must not return
		delete(record.Secrets, s.Spec.Name)
	}
	tx.Write(store.PutSpec(record))
}

// RemoveConfig removes a config that no service uses. It removes a revision of a deployed stack only by its name, so
// that the cleanup `config rm $(config ls -q)` spares the stack's history.
func (c *Control) RemoveConfig(ctx context.Context, ref string) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	return m.updateUnlessProtected(ctx, func(tx *store.Tx) error {
		cfg, err := findTarget(ctx, tx.Snapshot, "config", ref, configName)
		if err != nil {
			return err
		}
		if !m.isDeploy && ref != cfg.Spec.Name && isRevisionInUse(tx.Snapshot, cfg) {
			return invalidArgument("config '%[1]s' is in use by stack %[2]s, as a revision to roll back to: "+
				"to delete it all the same, name it: shoal config rm %[1]s",
				cfg.Spec.Name, cfg.Spec.Labels[cluster.LabelStack])
		}
		if err := checkEdgeConfigUnused(tx.Snapshot, cfg.Spec.Name); err != nil {
			return err
		}
		if err := checkUnused(ctx, tx.Snapshot, "config", cfg.Spec.Name, func(c *swarm.ContainerSpec) bool {
			return slices.ContainsFunc(c.Configs, func(r *swarm.ConfigReference) bool { return r.ConfigID == cfg.ID })
		}); err != nil {
			return err
		}

		tx.Write(store.Delete(cfg))
		releaseClaim(tx, cluster.ClaimName(cluster.KindConfig, cfg.Spec.Name), cfg.ID)
		return nil
	})
}

// isRevisionInUse reports whether a config is a revision of a stack that has services. Docker's `stack rm` removes
// those first, but a rollout may create more until its revision is gone.
func isRevisionInUse(snap *store.Snapshot, cfg *cluster.Config) bool {
	name := cfg.Spec.Labels[cluster.LabelStack]
	if stack, exists := store.Get[*cluster.Stack](snap, name); exists && stack.IsRollingOut() {
		return false
	}
	return cluster.RevisionNumber(&cfg.Spec) > 0 && len(snap.StackServices(name)) > 0
}

// releaseClaim deletes a claim if owner holds it.
func releaseClaim(tx *store.Tx, id, owner string) {
	if cl, ok := store.Get[*cluster.Claim](tx.Snapshot, id); ok && cl.Owner == owner {
		tx.Write(store.Delete(cl))
	}
}

// checkUnused returns Docker's "in use" error if uses is true for any service.
func checkUnused(
	ctx context.Context,
	snap *store.Snapshot,
	kind, name string,
	uses func(*swarm.ContainerSpec) bool,
) error {
	var users []string
	for s := range store.List[*cluster.Service](snap) {
		isUser := func(t *swarm.TaskSpec) bool { return t.ContainerSpec != nil && uses(t.ContainerSpec) }
		if slices.ContainsFunc(s.Templates(), isUser) {
			users = append(users, s.Spec.Name)
		}
	}

	if len(users) == 0 {
		return nil
	}

	slices.Sort(users)
	users = visible.To(ctx).ServiceNames(snap, users)
	return invalidArgument("%s '%s' is in use by the following %s: %s",
		kind, name, text.Plural(len(users), "service"), strings.Join(users, ", "))
}

// checkFileReferences rejects a spec that refers to a missing secret or config, or by a name that it never had. It
// also rewrites their name claims, so that a concurrent removal fails its version check. What the person in ctx does
// not see is missing, unless an admin has given it to the service old, which may be nil.
func checkFileReferences(ctx context.Context, tx *store.Tx, spec *swarm.ServiceSpec, old *cluster.Service) error {
	c := spec.TaskTemplate.ContainerSpec
	if c == nil {
		return nil
	}

	exists := func(o cluster.Object) bool {
		return visible.To(ctx).Sees(tx.Snapshot, o) || hasHad(old, o.Key())
	}

	secrets, configs := map[string]string{}, map[string]string{} // names by ID
	var missing []string
	for _, r := range c.Secrets {
		s, ok := store.Get[*cluster.Secret](tx.Snapshot, r.SecretID)
		if !ok || !exists(s) || !s.MatchesName(r.SecretName, s.Spec.Name) {
			missing = append(missing, r.SecretName)
			continue
		}
		if err := checkNotEdgeSecret(tx.Snapshot, s); err != nil {
			return err
		}
		secrets[s.ID] = s.Spec.Name
	}

	if len(missing) > 0 {
		return invalidArgument("%s not found: %s", text.Plural(len(missing), "secret"), strings.Join(missing, ", "))
	}

	for _, r := range c.Configs {
		cfg, ok := store.Get[*cluster.Config](tx.Snapshot, r.ConfigID)
		if ok && exists(cfg) && cfg.MatchesName(r.ConfigName, cfg.Spec.Name) {
			configs[cfg.ID] = cfg.Spec.Name
		} else {
			missing = append(missing, r.ConfigName)
		}
	}

	if len(missing) > 0 {
		return invalidArgument("%s not found: %s", text.Plural(len(missing), "config"), strings.Join(missing, ", "))
	}

	touchNameClaims(tx, cluster.KindSecret, secrets)
	touchNameClaims(tx, cluster.KindConfig, configs)
	return nil
}

// touchNameClaims bumps the versions of the name claims of the given records. names is keyed by record ID.
func touchNameClaims(tx *store.Tx, kind cluster.Kind, names map[string]string) {
	for _, id := range slices.Sorted(maps.Keys(names)) {
		if cl, ok := store.Get[*cluster.Claim](tx.Snapshot, cluster.ClaimName(kind, names[id])); ok && cl.Owner == id {
			tx.Write(store.PutSpec(cl.Clone()))
		}
	}
}
