package control

import (
	"context"

	"shoal.dev/shoal/internal/control/roles"
)

// fencedPerson returns the person in ctx, and whether there is one who is no admin.
func fencedPerson(ctx context.Context) (who roles.Person, isFenced bool) {
	who, known := roles.PersonFrom(ctx)
	return who, known && !who.May(roles.Administer, "")
}
