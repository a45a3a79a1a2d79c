package control

import (
	"context"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/strlist"
)

// fencedPerson returns the person in ctx, and whether there is one who is no admin.
func fencedPerson(ctx context.Context) (who roles.Person, isFenced bool) {
	who, known := roles.PersonFrom(ctx)
	return who, known && !who.May(roles.Administer, "")
}

// AuthorOf returns a person as the author of what takes effect later, with the accounts that give them their roles.
func AuthorOf(snap *store.Snapshot, who roles.Person, stack string) (cluster.Author, error) {
	author := cluster.Author{Name: who.Name, Via: who.Via, Grants: who.Grants}

	switch who.Via {
	case "git":
		// A Git deployment and its previews act for whoever has set it up.
		if preview := snap.Preview(stack); preview != nil {
			stack = preview.Parent
		}
		if f, ok := store.Get[*cluster.Follow](snap, stack); ok {
			author.Accounts = f.Owner.Accounts
		}
	case "token", "CI", "OIDC", "password":
		// A request does not say which of the person's sessions it came with.
		for s := range store.List[*cluster.Session](snap) {
			if s.Name == who.Name && s.Via() == who.Via {
				author.Accounts = strlist.AddSorted(author.Accounts, s.Accounts...)
			}
		}

		// The session has ended during the request, and no revocation could stop its effect.
		if len(author.Accounts) == 0 && snap.Console() != nil {
			return author, errdefs.ErrPermissionDenied.WithMessage(who.Name + " is not signed in")
		}
	}
	return author, nil
}
