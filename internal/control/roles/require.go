package roles

import "context"

// Require returns a PermissionDenied error if there is a person in ctx who may not take the action on the stack. It is
// for requests that the transaction's check does not cover: reads, and those that make the leader call a host before
// it writes.
func Require(ctx context.Context, a Action, stack string) error {
	if who, known := PersonFrom(ctx); known && !who.May(Administer, "") {
		return who.Check(a, stack)
	}
	return nil
}

// ActsAsAdmin reports whether the operator restrictions are lifted for the requests of ctx.
func ActsAsAdmin(ctx context.Context) bool { return Require(ctx, Administer, "") == nil }
