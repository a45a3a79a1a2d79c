package control

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/offboarding"
	"shoal.dev/shoal/internal/control/roles"
)

// maxJoinTokens limits the one-time tokens. They share a record, which each join with one of them rewrites.
const maxJoinTokens = 100

// CreateJoinToken stores the digest of a join token that works once.
func (c *Control) CreateJoinToken(ctx context.Context, r shoalapi.JoinTokenRequest) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}
	if err := checkJoinTokenRequest(r); err != nil {
		return err
	}

	who, _ := roles.PersonFrom(ctx)
	return m.Update(ctx, func(tx *store.Tx) error {
		a, ok := store.Get[*cluster.Authority](tx.Snapshot, cluster.SingletonID)
		if !ok || a.Next != nil {
			return refusal("the swarm's CA is being replaced, which ends all join tokens: try again afterwards")
		}

		creator, err := offboarding.CreatorAccount(tx.Snapshot, who)
		if err != nil {
			return err
		}

		now := m.Store.Now()
		token := cluster.OneTimeToken{
			Digest:         r.Digest,
			Role:           r.Role,
			CreatedBy:      who.Name,
			CreatorAccount: creator,
			ExpiresAt:      now.Add(r.Lifetime),
		}
		tokens, err := addJoinToken(OneTimeTokens(tx.Snapshot, now), token)
		if err != nil {
			return err
		}

		writeJoinTokens(tx, tokens)
		audit.Write(tx, who, cluster.Audit{
			Action: "create",
			Object: audit.JoinToken,
			Name:   token.ID(),
			Detail: fmt.Sprintf("for a %s, until %s", token.Role, token.ExpiresAt.UTC().Format(time.RFC3339)),
		})
		return nil
	})
}

func checkJoinTokenRequest(r shoalapi.JoinTokenRequest) error {
	digest, _ := hex.DecodeString(r.Digest) // the comparison below fails then
	switch {
	case r.Role != swarm.NodeRoleWorker && r.Role != swarm.NodeRoleManager:
		return invalidArgument("unknown role %.40q: give worker or manager", r.Role)
	case r.Lifetime < time.Second || r.Lifetime > cluster.MaxJoinTokenLifetime:
		return invalidArgument("a join token cannot last %s: give --expires from 1s to 7d", r.Lifetime)
	case !isTokenHash(r.Digest) || hex.EncodeToString(digest) != r.Digest:
		return invalidArgument("invalid digest: give the SHA-256 of the token, in lowercase hexadecimal")
	}
	return nil
}

// addJoinToken appends a token. At the limit, the oldest used token makes room.
func addJoinToken(tokens []cluster.OneTimeToken, token cluster.OneTimeToken) ([]cluster.OneTimeToken, error) {
	if slices.ContainsFunc(tokens, func(t cluster.OneTimeToken) bool { return t.ID() == token.ID() }) {
		return nil, errdefs.ErrAlreadyExists.WithMessage(fmt.Sprintf(
			"join token %s exists already: choose a new random secret", token.ID()))
	}
	if len(tokens) < maxJoinTokens {
		return append(tokens, token), nil
	}

	used := slices.IndexFunc(tokens, func(t cluster.OneTimeToken) bool { return t.NodeID != "" })
	if used < 0 {
		return nil, refusal("there are %d unused join tokens, which is the limit:\n"+
			"see 'shoal swarm join-token --list', and end some with --revoke", maxJoinTokens)
	}
	return append(slices.Delete(tokens, used, used+1), token), nil
}

// JoinTokens lists the one-time join tokens that have not expired, oldest first.
func (c *Control) JoinTokens(ctx context.Context) ([]shoalapi.JoinTokenStatus, error) {
	if err := roles.Require(ctx, roles.Administer, ""); err != nil {
		return nil, err
	}

	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	out := []shoalapi.JoinTokenStatus{}
	for _, t := range OneTimeTokens(snap, m.Store.Now()) {
		status := shoalapi.JoinTokenStatus{
			ID:        t.ID(),
			Role:      t.Role,
			CreatedBy: t.CreatedBy,
			ExpiresAt: t.ExpiresAt,
		}
		if t.NodeID != "" {
			status.UsedBy = NodeDisplayName(snap, t.NodeID)
		}
		out = append(out, status)
	}
	return out, nil
}

// RevokeJoinToken ends a one-time join token. A node that has joined with it stays.
func (c *Control) RevokeJoinToken(ctx context.Context, id string) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	who, _ := roles.PersonFrom(ctx)
	return m.Update(ctx, func(tx *store.Tx) error {
		tokens := OneTimeTokens(tx.Snapshot, m.Store.Now())
		i := slices.IndexFunc(tokens, func(t cluster.OneTimeToken) bool { return t.ID() == id })
		if i < 0 {
			// The text is not repeated, since it may be the token itself.
			return errdefs.ErrNotFound.WithMessage(
				"no such join token: give an ID from 'shoal swarm join-token --list'")
		}

		writeJoinTokens(tx, slices.Delete(tokens, i, i+1))
		audit.Write(tx, who, cluster.Audit{Action: "remove", Object: audit.JoinToken, Name: id})
		return nil
	})
}

// OneTimeTokens returns a copy of the one-time join tokens that have not expired, whether used or not.
func OneTimeTokens(snap *store.Snapshot, now time.Time) []cluster.OneTimeToken {
	a, ok := store.Get[*cluster.Authority](snap, cluster.SingletonID)
	if !ok {
		return nil
	}

	hasExpired := func(t cluster.OneTimeToken) bool { return !now.Before(t.ExpiresAt) }
	return slices.DeleteFunc(slices.Clone(a.OneTimeTokens), hasExpired)
}

// SpendJoinToken records that a node, whose public key has the digest, has joined with one of the [OneTimeTokens]. Of
// two transactions that spend one token, the second conflicts.
func SpendJoinToken(tx *store.Tx, token cluster.OneTimeToken, node *cluster.Node, keyDigest string, now time.Time) {
	tokens := OneTimeTokens(tx.Snapshot, now)
	for i := range tokens {
		if tokens[i].Digest == token.Digest {
			tokens[i].NodeID, tokens[i].KeyDigest = node.ID, keyDigest
		}
	}

	writeJoinTokens(tx, tokens)
	audit.Write(tx, roles.Person{Name: "join-token:" + token.ID(), Via: "join token"}, cluster.Audit{
		Action: "join",
		Object: cluster.KindNode,
		Name:   node.Description.Hostname,
		Detail: fmt.Sprintf("as a %s, at %s", node.Spec.Role, node.Status.Addr),
	})
}

// writeJoinTokens replaces the one-time tokens. The authority must exist, and tx must not write it otherwise.
func writeJoinTokens(tx *store.Tx, tokens []cluster.OneTimeToken) {
	stored, _ := store.Get[*cluster.Authority](tx.Snapshot, cluster.SingletonID)
	a := cluster.ShallowCopy(stored)
	a.OneTimeTokens = tokens
	tx.Write(store.PutSpec(a))
}
