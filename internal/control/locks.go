package control

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/destructive"
	"shoal.dev/shoal/internal/control/stack/exposure"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/text"
)

// This file applies package exposure to requests, and words its verdict. See docs/internals/design/safety-checks.md.

// ChangesExposure reports whether two specs of a service, of which either may be nil, differ in who can reach it or in
// what it can reach.
func ChangesExposure(old, spec *swarm.ServiceSpec) bool {
	describe := func(s *swarm.ServiceSpec) string {
		if s == nil {
			return ""
		}
		return fmt.Sprint(cluster.ExposureOf(s).Digest(), cluster.LockHolderOf(s),
			cluster.UsesNetwork(&s.TaskTemplate, cluster.HostNetwork))
	}
	return describe(old) != describe(spec)
}

// ChangesEdge reports whether the edge reads the services' labels differently after a change.
func ChangesEdge(before, after *store.Snapshot) bool {
	had, has := before.EdgeSettings(), after.EdgeSettings()
	readConfig := func(snap *store.Snapshot, name string) []byte {
		if config, exists := snap.ConfigByName(name); exists {
			return config.Spec.Data
		}
		return nil
	}
	return (before.Edge() == nil) != (after.Edge() == nil) || !reflect.DeepEqual(had.EntryPoints, has.EntryPoints) ||
		!slices.Equal(readConfig(before, had.TraefikConfig), readConfig(after, has.TraefikConfig))
}

// ListUnlocked returns the addresses that a request's values of --allow unlock.
func ListUnlocked(ctx context.Context, allow []string) (unlocked []cluster.Unlock) {
	_, isFenced := fencedPerson(ctx)
	for _, value := range allow {
		if address, isUnlock := strings.CutPrefix(value, shoalapi.UnlockPrefix); isUnlock {
			unlocked = append(unlocked, cluster.Unlock{Address: address, IsByAdmin: !isFenced})
		}
	}
	return unlocked
}

// KeepLocks gives a spec the bind addresses that it leaves out. One that goes back also gets the checks without which
// it would open a lock. It returns a sentence for each, and the addresses that would have to be unlocked instead.
func KeepLocks(
	snap *store.Snapshot,
	spec *swarm.ServiceSpec,
	goesBack bool,
	unlocked []cluster.Unlock,
) (kept []KeptLock) {
	if snap.Preview(spec.Labels[cluster.LabelStack]) != nil {
		return nil
	}

	unlocked = slices.Concat(unlocked, exposure.ListUnlocked(snap, cluster.LockHolderOf(spec)))
	isUnlocked := func(address string) bool {
		return slices.ContainsFunc(unlocked, func(u cluster.Unlock) bool { return u.Address == address })
	}

	for _, p := range exposure.KeepLockedPorts(snap, spec, goesBack, isUnlocked) {
		sentence := fmt.Sprintf("port %s of %s keeps its %s %s", p.Address, spec.Name, p.Lock.Class, p.Lock.Value)
		kept = append(kept, KeptLock{sentence, []string{p.Address}})
	}

	if !goesBack {
		return kept
	}

	current := exposure.DescribeLocked(snap, spec)

	opened := slices.DeleteFunc(exposure.CompareSpecs(current, spec), func(w exposure.Widening) bool {
		return !w.LosesClass || isUnlocked(w.Address) || (w.Part == cluster.PartRoutes && snap.Edge() == nil)
	})
	if len(opened) == 0 {
		return kept
	}

	var addresses []string
	for _, w := range opened {
		addresses = append(addresses, w.Address)
	}
	*spec = *cluster.CloneSpec(spec)
	sentence := fmt.Sprintf("%s keeps its later %s", spec.Name,
		text.List(exposure.KeepParts(spec, current, opened)))
	return append(kept, KeptLock{sentence, slices.Compact(slices.Sorted(slices.Values(addresses)))})
}

// KeptLock is a check that a spec has got from a lock.
type KeptLock struct {
	Text      string
	Addresses []string
}

// keepLocksOfRequest is [KeepLocks] for a request about one service. It returns warnings.
func (m *Manager) keepLocksOfRequest(snap *store.Snapshot, spec *swarm.ServiceSpec, goesBack bool) (warnings []string) {
	if m.isDeploy { // its plan has done that
		return nil
	}

	for _, k := range KeepLocks(snap, spec, goesBack, nil) {
		command := shoalapi.FormatUnlockCommand(spec.Labels[cluster.LabelStack], k.Addresses...)
		warnings = append(warnings, k.Text+", because of a lock. To open it, run this, and then "+
			"remove it from the service:\n  "+command)
	}
	return warnings
}

// DescribeVerdict returns the findings of a change's verdict. If hasFlags, the user can repeat the request with
// --unlock. Otherwise the advice names `shoal unlock`.
func DescribeVerdict(
	ctx context.Context, c exposure.Change, v exposure.Verdict, hasFlags bool,
) (found []destructive.Change) {
	view, stack := visible.To(ctx), cluster.StackOfLockHolder(c.Holder)
	_, isFenced := fencedPerson(ctx)
	findStack := func(service string) string {
		if s, exists := c.After.ServiceByName(service); exists {
			return s.Spec.Labels[cluster.LabelStack]
		}
		return stack
	}

	for _, o := range v.Openings {
		if !view.SeesStack(findStack(o.Service)) {
			o.Service = destructive.HiddenService
		}

		loss := destructive.Change{Code: check.LockedAddress, Text: describeOpening(o, c.Holder), Advice: adviseOn(o)}
		switch {
		case o.Outcome == exposure.Unlocked:
			loss.Code, loss.Advice = check.OpenAddress, ""
			loss.Text = o.Address + " is unlocked"
		case o.Outcome == exposure.Blocked && c.After.UpgradeIsFinished():
			loss.Code, loss.Advice = check.KeptClosed, ""
			loss.Text = fmt.Sprintf("%s responds with 503 until it has its %s again: to open it, run: %s",
				o.Address, o.Class, shoalapi.FormatUnlockCommand(stack, o.Address))
		case o.Outcome == exposure.Blocked:
			loss.Advice = "the swarm can keep that closed once you have run 'shoal swarm finish-upgrade'"
		case o.Outcome == exposure.Passed:
			loss.Code = check.KeptClosed
		case o.NeedsAdmin && isFenced:
			loss.Code, loss.Action, loss.Target = check.AdminLock, shoalapi.ActionUnlock, o.Address
		case hasFlags:
			loss.Kind = shoalapi.UnlockPrefix + o.Address
		default:
			loss.Action, loss.Target = shoalapi.ActionUnlock, o.Address
		}
		found = append(found, loss)
	}

	describe := func(service string) (isHidden, isProtectedNeighbor bool) {
		its := findStack(service)
		return !view.SeesStack(its), its != stack && IsProtected(c.After, its)
	}
	return append(found, destructive.DescribeWidenings(v.Widenings, describe)...)
}

func describeOpening(o exposure.Opening, holder string) string {
	lock := "its " + string(o.Class)
	if o.Holder != holder && holder != cluster.AnyLockHolder {
		lock = "the " + string(o.Class) + " that another stack has locked"
	}

	switch {
	case o.Class == cluster.LockEgress:
		return o.Service + " would lose its egress list"
	case o.Cause == exposure.HasShadowedCheck:
		return fmt.Sprintf("the %s of %s would have no effect, because an open route of %s gets its requests",
			o.Class, o.Address, o.Service)
	case o.HasOtherCheck:
		return fmt.Sprintf("other clients could reach %s at %s, around the %s of %s",
			o.Service, o.Address, o.Class, o.Locked)
	case o.Cause == exposure.BypassesCheck:
		return fmt.Sprintf("anybody could reach %s at %s, around the %s of %s", o.Service, o.Address, o.Class, o.Locked)
	}
	return fmt.Sprintf("%s would serve %s without %s", o.Service, o.Address, lock)
}

func adviseOn(o exposure.Opening) string {
	switch {
	case o.Class == cluster.LockEgress:
		return "keep the label " + cluster.LabelEgress
	case o.Cause == exposure.HasShadowedCheck:
		return "remove that route, or give the check's router the same schemes and a higher priority"
	case o.HasOtherCheck:
		return "remove that port, or bind it to the same address"
	case o.HasUnknownTarget:
		return "remove that address, or give it a check too; if the route leads to another port of the container, " +
			"name that port, as in shoal.http: HOST=80"
	case o.Cause == exposure.BypassesCheck:
		return "remove that address, or give it a check too"
	}
	return "keep the " + string(o.Class)
}

// checkLocks refuses a request about single objects if it opens a lock, and stores the locks that it touches. tx
// includes the request. It returns the warnings.
func checkLocks(ctx context.Context, tx *store.Tx, goesBack bool, allow ...string) ([]string, error) {
	c := exposure.Change{
		Before:   tx.Before(),
		After:    tx.Snapshot,
		Holder:   cluster.AnyLockHolder,
		GoesBack: goesBack,
	}
	c.Unlocked, c.MayReturn = ListUnlocked(ctx, allow), func(string) bool { return true }
	c.IsOfEdge = ChangesEdge(c.Before, c.After)

	events := tx.Events()
	for _, e := range events {
		old, spec := specOfRecord(e.Old), specOfRecord(e.New)
		if ChangesExposure(old, spec) {
			c.Holder, c.IsRemoval = cluster.LockHolderOf(cmp.Or(old, spec)), spec == nil
			c.Services = append(c.Services, cmp.Or(old, spec).Name)
		}
	}
	if len(c.Services) == 0 && !c.IsOfEdge {
		return nil, nil
	}

	stack, verdict := cluster.StackOfLockHolder(c.Holder), exposure.Judge(c)
	if c.IsRemoval { // Docker's `stack rm` must go through
		verdict.Widenings = nil
	}

	caller := check.Caller{IsDockerCommand: true, IsProtected: IsProtected(tx.Snapshot, stack), Allow: allow}
	judged := destructive.Judge(caller, DescribeVerdict(ctx, c, verdict, false))
	howToAllow := "If you mean it, change the Compose file, and deploy it with"
	if c.IsOfEdge {
		howToAllow = "If you mean it, change the edge's config with 'shoal config rotate' and"
	}
	if err := caller.RefuseDestructive(stack, judged, howToAllow); err != nil {
		for _, e := range events { // a refusal by the role comes first, since this one names settings
			err = cmp.Or(checkRole(ctx, tx.Snapshot, e), err)
		}
		return nil, err
	}

	if tx.UpgradeIsFinished() {
		for _, write := range verdict.Writes {
			tx.Write(write)
		}
	}
	return describeDestructive(judged), nil
}

func specOfRecord(o cluster.Object) *swarm.ServiceSpec {
	if s, isService := o.(*cluster.Service); isService {
		return &s.Spec
	}
	return nil
}

// Unlock opens the addresses whose checks are gone, and lets the next change open the others.
func (c *Control) Unlock(ctx context.Context, r shoalapi.UnlockRequest) (out *shoalapi.Unlocked, err error) {
	m, err := c.ActiveManager()
	if err != nil {
		return nil, err
	}

	holder, right := cmp.Or(r.Stack, cluster.AnyLockHolder), roles.Deploy
	if r.Stack == "" {
		right = roles.Administer
	}
	if err := roles.Require(ctx, right, r.Stack); err != nil {
		return nil, err
	}
	if strings.Contains(r.Stack, "/") || len(r.Stack) > 63 || len(r.Addresses) == 0 {
		return nil, invalidArgument("give a stack's name, and at least one address")
	}

	var allow []string
	for _, typed := range r.Addresses {
		address, err := shoalapi.NormalizeAddress(typed)
		if err != nil {
			return nil, invalidArgument("%s", err)
		}
		allow = append(allow, shoalapi.UnlockPrefix+address)
	}

	out = &shoalapi.Unlocked{}
	err = m.Update(ctx, func(tx *store.Tx) error {
		if !tx.UpgradeIsFinished() {
			return refusal("locks cannot be opened during an upgrade: first run 'shoal swarm finish-upgrade'")
		}

		who, isPerson := roles.PersonFrom(ctx)
		author, err := AuthorOf(tx.Snapshot, who, r.Stack)
		if err != nil {
			return err
		}

		var writes []store.Change
		unlocked := ListUnlocked(ctx, allow)
		if r.Undo {
			writes, err = exposure.UndoUnlock(tx.Before(), holder, unlocked)
		} else {
			writes, *out, err = exposure.Unlock(tx.Before(), holder, unlocked, author.Accounts...)
		}
		for _, write := range writes {
			tx.Write(write)
		}

		if isPerson {
			action := map[bool]string{false: "unlock", true: "lock"}[r.Undo]
			for _, u := range unlocked {
				audit.Write(tx, who, cluster.Audit{
					Action: action,
					Object: "address",
					Name:   u.Address,
					Stack:  r.Stack,
				})
			}
		}
		return err
	})
	return out, err
}
