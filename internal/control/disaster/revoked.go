package disaster

import (
	"context"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/exposure"
	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/lib/text"
)

// revocations compares the cluster state of an earlier backup with that of the newest one.
type revocations struct {
	earlier, newest *store.Snapshot

	changes  []store.Change
	warnings []string
}

// KeepRevoked takes from the records of an earlier backup the access that the newest backup no longer gives, and
// returns warnings that name it. It copies no account, role or password from the newest backup, which an intruder may
// have made.
func KeepRevoked(ctx context.Context, records *store.Store, newest *store.Snapshot) (warnings []string, err error) {
	r := &revocations{earlier: records.Snapshot(), newest: newest}
	r.revokeAccounts()
	r.restrictListeners()
	r.restrictServices()
	r.keepJoinTokens()
	return r.warnings, write(ctx, records, r.changes)
}

// warnOf adds a warning about the named objects, if there are any.
func (r *revocations) warnOf(format string, names []string) {
	if len(names) > 0 {
		slices.Sort(names)
		r.warnings = append(r.warnings, fmt.Sprintf(format, text.ListSome(names, namesShown)))
	}
}

func (r *revocations) revokeAccounts() {
	var removed, reduced, locked []string
	for old := range store.List[*cluster.Account](r.earlier) {
		now, exists := store.Get[*cluster.Account](r.newest, old.ID)
		if !exists || !now.CreatedAt.Equal(old.CreatedAt) || !reflect.DeepEqual(now.CI, old.CI) {
			r.changes, removed = append(r.changes, store.Delete(old)), append(removed, old.ID)
			continue
		}

		account := cluster.ShallowCopy(old)
		if grants, isReduced := intersect(old.Grants, now.Grants, includesGrant); isReduced {
			account.Grants, reduced = grants, append(reduced, old.ID)
		}

		// Without the later factor, the password alone would work again.
		factor, isSameFactor := keepSpentCodes(old.SecondFactor, now.SecondFactor)
		account.SecondFactor = factor
		if old.PasswordHash != now.PasswordHash || old.Invitation != now.Invitation || !isSameFactor {
			account.PasswordHash, account.Invitation = "", ""
			locked = append(locked, old.ID)
		}
		if !reflect.DeepEqual(account, old) {
			r.changes = append(r.changes, store.PutSpec(account))
		}
	}

	for session := range store.List[*cluster.Session](r.earlier) {
		if _, exists := store.Get[*cluster.Session](r.newest, session.ID); !exists {
			r.changes = append(r.changes, store.Delete(session))
		}
	}

	r.warnOf("tokens and accounts that were revoked later stay revoked: %s", removed)
	r.warnOf("roles that were taken away later do not come back for %s", reduced)
	r.warnOf("passwords and second factors that were replaced later do not work, so invite %s again", locked)
}

// keepSpentCodes returns an earlier second factor without the codes that were used later. If the factor was added,
// replaced or removed later, it returns none.
func keepSpentCodes(old, now *cluster.SecondFactor) (factor *cluster.SecondFactor, isSame bool) {
	if old == nil || now == nil || old.Key != now.Key {
		return nil, old == nil && now == nil
	}

	factor = &cluster.SecondFactor{Key: old.Key, LastStep: max(old.LastStep, now.LastStep)}
	for _, code := range old.RecoveryCodes {
		if slices.Contains(now.RecoveryCodes, code) {
			factor.RecoveryCodes = append(factor.RecoveryCodes, code)
		}
	}
	return factor, true
}

// intersect returns the entries of each list that an entry of the other includes, and whether that is less than old.
func intersect[T comparable](old, now []T, includes func(outer, inner T) bool) (common []T, isReduced bool) {
	isWithin := func(list []T, inner T) bool {
		return slices.ContainsFunc(list, func(outer T) bool { return includes(outer, inner) })
	}

	for _, entry := range slices.Concat(old, now) {
		if isWithin(old, entry) && isWithin(now, entry) && !slices.Contains(common, entry) {
			common = append(common, entry)
		}
	}
	return common, slices.ContainsFunc(old, func(entry T) bool { return !isWithin(now, entry) })
}

// includesGrant reports whether outer allows all that inner does.
func includesGrant(outer, inner cluster.Grant) bool {
	_, stacks, _ := strings.Cut(string(inner), ":")
	includesRole := outer.Role() == inner.Role() || outer.Role() == cluster.RoleAdmin ||
		(outer.Role() == cluster.RoleOperator && inner.Role() == cluster.RoleViewer) ||
		(outer.Role() != cluster.RolePreviewer && inner.Role() == cluster.RoleVisitor)
	return includesRole && outer.Covers(stacks)
}

// restrictListeners narrows the IP allowlists of the console and the edge. A second factor stays required.
func (r *revocations) restrictListeners() {
	var names []string
	for old := range store.List[*cluster.Console](r.earlier) {
		console := cluster.ShallowCopy(old)
		now, ok := store.Get[*cluster.Console](r.newest, old.Key())
		if !ok {
			continue
		}

		console.RequiresSecondFactor = old.RequiresSecondFactor || now.RequiresSecondFactor
		if narrow(&console.Spec.From, now.Spec.From) {
			names = append(names, "the console")
		}
		if *console != *old {
			r.changes = append(r.changes, store.PutSpec(console))
		}
	}
	for old := range store.List[*cluster.Edge](r.earlier) {
		edge := cluster.ShallowCopy(old)
		now, ok := store.Get[*cluster.Edge](r.newest, old.Key())
		if ok && narrow(&edge.Spec.From, now.Spec.From) {
			r.changes, names = append(r.changes, store.PutSpec(edge)), append(names, "the edge")
		}
	}

	r.warnOf("addresses that were later removed from the IP allowlist of %s stay out", names)
}

// narrow removes from an allowlist the addresses that now lacks, and reports whether there were any.
func narrow(list *reach.Sources, now reach.Sources) bool {
	includes := func(outer, inner netip.Prefix) bool {
		return outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr())
	}
	common, isReduced := intersect(list.Subnets(), now.Subnets(), includes)
	if !isReduced {
		return false
	}

	var entries []string
	for _, subnet := range common {
		entries = append(entries, subnet.String())
	}

	switch _, hasAdded := intersect(now.Subnets(), list.Subnets(), includes); {
	case !hasAdded:
		*list = now
	case len(entries) == 0:
		*list = reach.Nobody
	default:
		*list = reach.Sources(strings.Join(entries, ","))
	}
	return true
}

// restrictServices keeps the later restrictions of services, also in the specs that a rollout or rollback may apply.
func (r *revocations) restrictServices() {
	var names []string
	for old := range store.List[*cluster.Service](r.earlier) {
		s := old.Clone().(*cluster.Service)
		if r.restrictSpec(&s.Spec) {
			names = append(names, s.Spec.Name)
		}
		if s.PreviousSpec != nil {
			r.restrictSpec(s.PreviousSpec)
		}
		if !reflect.DeepEqual(s, old) {
			r.changes = append(r.changes, store.PutBoth(s))
		}
	}

	for old := range store.List[*cluster.Stack](r.earlier) {
		stack := old.Clone().(*cluster.Stack)
		for spec := range stack.Specs() {
			r.restrictSpec(spec)
		}
		if !reflect.DeepEqual(stack, old) {
			r.changes = append(r.changes, store.PutSpec(stack))
		}
	}

	r.warnOf("later restrictions of ports, routes or outbound access stay in force for %s until a deploy", names)
}

// restrictSpec gives a spec the restrictions that its service had last, and reports whether it lacked any.
func (r *revocations) restrictSpec(spec *swarm.ServiceSpec) bool {
	now, exists := r.newest.ServiceByName(spec.Name)
	if !exists {
		return false
	}

	ports := spec.EndpointSpec
	kept := exposure.KeepRestrictions(spec, &now.Spec)

	// The later allowlists are for other ports, which this cluster state has not reserved. The old ports stay closed.
	if spec.EndpointSpec != ports {
		spec.EndpointSpec = ports
		cluster.Exposure{}.ApplyTo(spec, cluster.PortAccess)
		spec.Labels[cluster.LabelPublishFrom] = string(reach.Nobody)
	}
	return len(kept) > 0
}

// keepJoinTokens keeps rotated join tokens invalid. A join token names its CA, so that needs the same CA.
func (r *revocations) keepJoinTokens() {
	s, now := cluster.ShallowCopy(r.earlier.Swarm()), r.newest.Swarm()
	if s.TLSInfo.TrustRoot == now.TLSInfo.TrustRoot {
		s.JoinTokens = now.JoinTokens
	} else {
		r.warnings = append(r.warnings, "the swarm's CA was replaced later, and the old CA comes back with its join "+
			"tokens. After the restore, run: shoal swarm rotate-keys")
	}

	s.Level = max(s.Level, now.Level) // the later restrictions may need it
	r.changes = append(r.changes, store.PutBoth(s))
}
