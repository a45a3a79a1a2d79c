package view

import (
	"slices"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/exposure"
)

// Locks returns a stack's locks to those who may deploy it. For "" it returns those of no stack with services.
func (r Reader) Locks(stack string) *wire.Locks {
	r.locksOnce.Do(func() { r.locks = exposure.ListLocks(r.Records) })
	isAdmin := r.Person.May(roles.Administer, "")
	isListed := func(l shoalapi.Lock) bool {
		if l.Stack == "" {
			return stack == "" && isAdmin
		}
		isOnPage := l.Stack == stack || (stack == "" && len(r.Records.StackServices(l.Stack)) == 0)
		return isOnPage && r.Person.May(roles.Deploy, l.Stack)
	}

	out := &wire.Locks{}
	for _, l := range r.locks {
		// What an admin has unlocked for every stack opens this one's lock too.
		isItsLock := func(other shoalapi.Lock) bool { return other.Address == l.Address && isListed(other) }
		opensListed := l.State == shoalapi.LockUnlocked && l.Stack == "" && slices.ContainsFunc(r.locks, isItsLock)
		if isListed(l) || opensListed {
			out.Locks = append(out.Locks, wire.LockRow{Lock: l, NeedsAdmin: !isAdmin && r.needsAdmin(l)})
		}
	}
	return out
}

// needsAdmin reports whether only an admin can unlock an address, or take that back.
func (r Reader) needsAdmin(l shoalapi.Lock) bool {
	if l.State == shoalapi.LockUnlocked {
		return l.Stack == ""
	}
	return slices.ContainsFunc(r.locks, func(other shoalapi.Lock) bool {
		isOfOtherStack := other.Class != "" && other.Stack != l.Stack
		return other.Address == l.Address && (other.Class == string(cluster.LockAddress) || isOfOtherStack)
	})
}
