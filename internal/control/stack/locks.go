package stack

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/destructive"
	"shoal.dev/shoal/internal/control/stack/exposure"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/text"
)

// This file applies locks to a whole deploy. Its services change later and one by one, and those writes pass unchecked.

// keepLocks gives the submitted specs what [control.KeepLocks] has for them. merged, which may be nil, gets a copy.
func (s *submission) keepLocks(ctx context.Context, before *store.Snapshot, merged rollout.Specs) {
	unlocked := control.ListUnlocked(ctx, s.Allow)
	for i := range s.Services {
		spec := &s.Services[i].Spec
		for _, k := range control.KeepLocks(before, spec, s.cause.GoesBack(), unlocked) {
			var values []string
			for _, address := range k.Addresses {
				values = append(values, shoalapi.UnlockPrefix+address)
			}

			note := k.Text + ", unless you add " + shoalapi.FormatAllowFlags(values)
			switch {
			case s.cause.ReplacesData():
				s.restoreNotes = append(s.restoreNotes, note+".")
			case s.cause.GoesBack():
				s.report(check.KeptClosed, "%s. To go without:\n  shoal stack rollback --to %d %s %s",
					k.Text, s.out.RolledBackTo, shoalapi.FormatAllowFlags(values), s.stack)
			default:
				s.report(check.KeptAddress, "%s", note)
			}
			if merged != nil {
				merged[spec.Name] = *spec
			}
		}
	}
}

// bindNewDatabases publishes a database's port only on 127.0.0.1 if it is new, and its file does not say for whom it
// is. Its lock then keeps that address. A port that is open already, under any service's name, may have clients.
func (s *submission) bindNewDatabases(ctx context.Context, before *store.Snapshot) error {
	isKnown := map[string]bool{}
	for _, u := range slices.Concat(control.ListUnlocked(ctx, s.Allow), exposure.ListUnlocked(before, s.stack)) {
		isKnown[u.Address] = true
	}
	for _, live := range before.StackServices(s.stack) {
		for _, p := range cluster.PortsOf(&live.Spec) {
			isKnown[exposure.FormatPort(live.Spec.Name, p)] = true
		}
	}

	for i := range s.Services {
		spec := &s.Services[i].Spec
		for _, p := range control.FindOpenDatabases(before, spec) {
			address := exposure.FormatPort(spec.Name, p)
			namesAddress := exposure.HasLabelFor(spec, cluster.LabelPublishAddress, exposure.RangeOf(p))
			program := cluster.DatabasePorts[p.TargetPort]
			switch {
			case !cluster.IsComposeMode(spec.Labels) || isKnown[address] || namesAddress:
			case exposure.BindToLoopback(spec, p):
				s.report(check.KeptAddress, "%s publishes %s's port %s only on 127.0.0.1: to open it, "+
					"list its clients in the label %s, and deploy with --unlock %[3]s",
					spec.Name, program, address, cluster.LabelPublishFrom)
			default:
				return apierr.Refusal(
					"%s would publish %s's port %d to everybody: give the port a number on the nodes, "+
						"or list its clients in the label %s",
					spec.Name, program, p.TargetPort, cluster.LabelPublishFrom)
			}
		}
	}
	return nil
}

// judgeLocks returns what a submission opens, and the writes that store the locks which it touches. after has all of
// it.
func (s *submission) judgeLocks(
	ctx context.Context, before, after *store.Snapshot,
) ([]destructive.Change, []store.Change) {
	c := exposure.Change{
		Before:   before,
		After:    after,
		Holder:   s.stack,
		IsOfEdge: control.ChangesEdge(before, after),
	}
	c.Unlocked, c.MayReturn, c.GoesBack = control.ListUnlocked(ctx, s.Allow), s.hasInFiles, s.cause.GoesBack()
	c.IsFromFiles = s.cause == transition.Deploy

	_, hasStoredLocks := store.Get[*cluster.Locks](before, s.stack)
	specs, needsCheck := control.StackSpecs(before, s.stack), c.IsOfEdge || hasStoredLocks
	maps.Copy(specs, control.StackSpecs(after, s.stack))
	for name := range specs {
		needsCheck = needsCheck || control.ChangesExposure(findSpec(before, name), findSpec(after, name))
	}
	if !needsCheck && len(c.Unlocked) == 0 {
		return nil, nil
	}

	c.Services = slices.Sorted(maps.Keys(specs))
	verdict := exposure.Judge(c)
	if len(verdict.NewlyOpen) > 0 {
		s.report(check.OpenAddress, "open to everybody from now on: %s",
			text.ListSome(verdict.NewlyOpen, maxAddressesShown))
	}
	if len(verdict.Unlimited) > 0 {
		s.report(check.OpenAddress, "unlike others in this stack, without an egress list: %s",
			text.ListSome(verdict.Unlimited, maxAddressesShown))
	}
	return control.DescribeVerdict(ctx, c, verdict, true), verdict.Writes
}

// maxAddressesShown is how many addresses or services one finding names.
const maxAddressesShown = 20

func findSpec(snap *store.Snapshot, service string) *swarm.ServiceSpec {
	if s, exists := snap.ServiceByName(service); exists {
		return &s.Spec
	}
	return nil
}

// Unlock is [control.Control.Unlock].
func (c *Controller) Unlock(ctx context.Context, r shoalapi.UnlockRequest) (*shoalapi.Unlocked, error) {
	return c.control.Unlock(ctx, r)
}

// hasInFiles reports whether the submission has a service, or leaves it out only because the user has chosen others.
func (s *submission) hasInFiles(name string) bool {
	isNamed := func(service shoalapi.SubmittedService) bool { return service.Spec.Name == name }
	return slices.ContainsFunc(s.Services, isNamed) || slices.Contains(s.Keep, name)
}

// describeSignIn reports whether all visitors of a service must sign in, and whether some paths are exempt from that.
func describeSignIn(snap *store.Snapshot, s *cluster.Service) (isRequired, hasOpenPaths bool) {
	if _, hasBypass := exposure.FindBypass(snap, &s.Spec); hasBypass || !s.WantsEdge() || !snap.RequiresSignIn(s) {
		return false, false
	}

	hasOpenPaths = s.Spec.Labels[cluster.LabelSignInOpen] != "" &&
		slices.ContainsFunc(routes.FromSpecs(snap, s.Spec), func(e *routes.Entry) bool { return e.OpenPaths != "" })
	return true, hasOpenPaths
}

// describeBypasses returns a reminder for each service of a stack that has a port around its sign-in.
func describeBypasses(snap *store.Snapshot, stack string) (reminders []string) {
	for _, s := range snap.StackServices(stack) {
		if port, hasBypass := exposure.FindBypass(snap, &s.Spec); hasBypass {
			reminders = append(reminders, fmt.Sprintf("Anybody can reach service %s on port %d without signing in: "+
				"remove the port, bind it to 127.0.0.1, or list its clients in the label %s.",
				s.Spec.Name, cmp.Or(port.PublishedPort, port.TargetPort), cluster.LabelPublishFrom))
		}
	}
	return reminders
}

// describeOpenDatabases returns a reminder for each database's port that a stack publishes to anyone.
func describeOpenDatabases(snap *store.Snapshot, stack string) (reminders []string) {
	for _, s := range snap.StackServices(stack) {
		for _, warning := range control.OpenDatabaseWarnings(snap, s) {
			reminders = append(reminders, "Service "+warning+".")
		}
	}
	return reminders
}
