package control

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

const (
	maxRegistryLogins = 1000
	maxUsernameBytes  = 255
	// maxLoginPasswordBytes has room for Google's key files, of about 2,400 bytes.
	maxLoginPasswordBytes = 16 << 10
)

// RegistryLogins lists the swarm's logins by prefix, without their passwords.
func (c *Control) RegistryLogins(ctx context.Context) ([]shoalapi.RegistryLogin, error) {
	if err := roles.Require(ctx, roles.Administer, ""); err != nil {
		return nil, err
	}

	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	users := servicesByLogin(snap)
	all := []shoalapi.RegistryLogin{}
	for l := range store.List[*cluster.RegistryLogin](snap) {
		all = append(all, describeLogin(l, users))
	}

	return all, nil
}

func describeLogin(l *cluster.RegistryLogin, users map[string][]string) shoalapi.RegistryLogin {
	services := slices.Compact(slices.Sorted(slices.Values(users[l.Key()])))
	return shoalapi.RegistryLogin{RegistryLoginSpec: l.Spec, UpdatedAt: l.UpdatedAt, Services: services}
}

// servicesByLogin returns the names of the services that each login of the swarm is for, by the login's key.
func servicesByLogin(snap *store.Snapshot) map[string][]string {
	users := map[string][]string{}
	for s := range store.List[*cluster.Service](snap) {
		for image := range cluster.ImageRefs(&s.Spec.TaskTemplate) {
			if l, ok := snap.RegistryLoginFor(s.Spec.Labels[cluster.LabelStack], image); ok {
				users[l.Key()] = append(users[l.Key()], s.Spec.Name)
			}
		}
	}
	return users
}

// PutRegistryLogin adds a login, or replaces the one with its prefix and stack. It tries the login at the registry once
// nothing else stands in the way, and writes it only if that succeeds.
func (c *Control) PutRegistryLogin(ctx context.Context, spec cluster.RegistryLoginSpec, password string) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	spec, err = spec.Normalized()
	if err != nil {
		return err
	}

	login := &cluster.RegistryLogin{Spec: spec, Password: password}
	if err := cmp.Or(roles.Require(ctx, roles.Administer, ""), checkCredentials(login)); err != nil {
		return err
	}

	err = m.Update(ctx, func(tx *store.Tx) error { return cmp.Or(writeRegistryLogin(tx, login), errOnlyChecking) })
	if !errors.Is(err, errOnlyChecking) {
		return err
	}

	if err := c.tryRegistryLogin(ctx, login); err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error { return writeRegistryLogin(tx, login) })
}

func checkCredentials(l *cluster.RegistryLogin) error {
	switch name := l.Spec.Username; {
	case name == "" || len(name) > maxUsernameBytes:
		return invalidArgument("the user's name must have 1 to %d bytes: give it with --username", maxUsernameBytes)
	case strings.Contains(name, ":") || strings.ContainsFunc(name, unicode.IsControl):
		return invalidArgument("invalid user: a name cannot have a colon or a control character")
	case l.Password == "" || len(l.Password) > maxLoginPasswordBytes || !utf8.ValidString(l.Password):
		return invalidArgument("the password must have 1 to %d bytes in UTF-8", maxLoginPasswordBytes)
	}
	return nil
}

// LogInToRegistry returns an Unauthorized error if the registry refuses the credentials.
func (c *Control) LogInToRegistry(ctx context.Context, l *cluster.RegistryLogin) error {
	_, err := c.images.Login(ctx, l.Auth())
	return err
}

// tryRegistryLogin never returns Unauthenticated, which a client would take for the end of its own session.
func (c *Control) tryRegistryLogin(ctx context.Context, l *cluster.RegistryLogin) error {
	host, _, _ := strings.Cut(l.Spec.Prefix, "/")
	switch err := c.LogInToRegistry(ctx, l); {
	case err == nil:
		return nil
	case errdefs.IsUnauthorized(err):
		return invalidArgument(
			"%s refuses the credentials of %s, so nothing is stored: check the user and the password: %s",
			host, l.Spec.Username, err)
	default:
		return refusal("the credentials cannot be checked, so nothing is stored: the leader must reach %s: %s",
			host, err)
	}
}

func writeRegistryLogin(tx *store.Tx, login *cluster.RegistryLogin) error {
	if old, ok := store.Get[*cluster.RegistryLogin](tx.Snapshot, login.Key()); ok {
		renewed := cluster.ShallowCopy(old)
		renewed.Spec = login.Spec
		renewed.Password = login.Password
		tx.Write(store.PutSpec(renewed))
		return nil
	}

	if err := checkRoom[*cluster.RegistryLogin](tx, "registry logins", maxRegistryLogins); err != nil {
		return err
	}

	tx.Write(store.Create(login.Clone()))
	return nil
}

// RemoveRegistryLogin removes the login with the spec's prefix and stack, and returns it as it was. Tasks that run are
// not affected.
func (c *Control) RemoveRegistryLogin(
	ctx context.Context,
	spec cluster.RegistryLoginSpec,
) (removed shoalapi.RegistryLogin, err error) {
	spec, err = spec.Normalized()
	if err := cmp.Or(roles.Require(ctx, roles.Administer, ""), err); err != nil {
		return removed, err
	}

	err = c.Write(ctx, func(tx *store.Tx) error {
		l, ok := store.Get[*cluster.RegistryLogin](tx.Snapshot, spec.Key())
		if !ok {
			return errdefs.ErrNotFound.WithMessage(
				"the swarm has no credentials for " + spec.Key() + ": see 'shoal registry ls'")
		}

		removed = describeLogin(l, servicesByLogin(tx.Snapshot))
		tx.Write(store.Delete(l))
		return nil
	})
	return removed, err
}
