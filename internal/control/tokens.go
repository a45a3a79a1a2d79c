package control

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
)

// CreateToken creates a token's account, and the one session that it has.
func (c *Control) CreateToken(ctx context.Context, r cluster.TokenRequest) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	id, err := cluster.TokenAccount(r.Name)
	switch {
	case err != nil:
		return err
	case r.Lifetime < time.Second || r.Lifetime > cluster.MaxTokenLifetime:
		return invalidArgument("a token lasts a year at most: give --expires from 1s to 365d")
	case !isTokenHash(r.SessionID):
		return invalidArgument("invalid session ID: give the SHA-256 of a random secret, in hexadecimal")
	}

	return c.editAccount(ctx, id, func(tx *store.Tx, a *cluster.Account) error {
		if a.Version.Index != 0 {
			return errdefs.ErrAlreadyExists.WithMessage(fmt.Sprintf(
				"token %s exists already: choose another name, or run 'shoal token rm %[1]s'", tokenName(id)))
		}
		if err := requireListenerAPI(tx); err != nil {
			return err
		}
		if err := setGrants(tx, a, r.Roles, r.SafePolicy); err != nil {
			return err
		}
		if _, taken := store.Get[*cluster.Session](tx.Snapshot, r.SessionID); taken {
			return invalidArgument("the session ID is in use: choose a new random secret")
		}
		if err := setCreator(ctx, tx, a); err != nil {
			return err
		}

		a.ExpiresAt = m.Store.Now().Add(r.Lifetime)
		tx.Write(store.PutSpec(a))
		tx.Write(store.Create(&cluster.Session{
			ID:       r.SessionID,
			Name:     id,
			Accounts: []string{id},
			EndsAt:   a.ExpiresAt,
			Bearer:   true,
		}))
		return nil
	})
}

// requireListenerAPI returns an error if no bearer would be served.
func requireListenerAPI(tx *store.Tx) error {
	switch settings := tx.Console(); {
	case settings == nil:
		return invalidArgument("tokens need the remote API, which is off:\nrun 'shoal console serve --self-signed', " +
			"or with a public name '--host NAME'")
	case !settings.ServesAPI:
		return invalidArgument("the console dates from an older version and serves no API:\n" +
			"run 'shoal console serve' again")
	}
	return nil
}

// Tokens lists the tokens by name, including those that have expired.
func (c *Control) Tokens(ctx context.Context) ([]cluster.TokenStatus, error) {
	if err := roles.Require(ctx, roles.Administer, ""); err != nil {
		return nil, err
	}

	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	tokens := []cluster.TokenStatus{}
	for a := range store.List[*cluster.Account](snap) {
		if a.IsToken() {
			tokens = append(tokens, a.TokenStatus(m.Store.Now()))
		}
	}
	return tokens, nil
}

// RemoveToken removes a token. Each manager then ends its open requests.
func (c *Control) RemoveToken(ctx context.Context, name string) error {
	id, err := cluster.TokenAccount(name)
	if err != nil {
		return err
	}
	return c.RemoveAccount(ctx, cluster.AccountRequest{Name: id})
}

// endAllSessions signs everybody out and removes the tokens, which are useless without their sessions.
func endAllSessions(tx *store.Tx) {
	deleteSessions(tx, func(*cluster.Session) bool { return true })
	for a := range store.List[*cluster.Account](tx.Snapshot) {
		if a.IsToken() {
			tx.Write(store.Delete(a))
		}
	}
}

func tokenName(accountID string) string { return strings.TrimPrefix(accountID, cluster.TokenPrefix) }
