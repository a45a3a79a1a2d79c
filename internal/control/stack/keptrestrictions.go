package stack

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/text"
)

// What people have closed outside a stack's files outlasts the stack: a maintenance, and the restrictions by hand.
// `stack rm` and `compose down` are a series of requests for single services, also from
// Docker's client, so each removal of a service saves that service's part.

const (
	// maxKeepingStacks bounds the stacks with kept restrictions. A person whose roles cover only some stacks gets
	// maxPersonKeepingStacks of them.
	maxKeepingStacks       = 1000
	maxPersonKeepingStacks = maxKeepingStacks / 4
	// maxKeptSize bounds the bytes of those in a stack's record, which every move of a rollout writes.
	maxKeptSize = 128 << 10
	// maxSettingsShown is how many keys and labels one description names.
	maxSettingsShown = 2
)

// keepRestrictionsOf brings a stack's kept restrictions up to date with a service that is about to be removed.
func keepRestrictionsOf(stack *cluster.Stack, s *cluster.Service, found *stackDrift) {
	name := s.Spec.Name
	known := found.services[name]

	// Docker's client makes no revision, so a restriction that its service has got does not show as a change by hand.
	others := slices.DeleteFunc(slices.Clone(stack.SavedRestrictions), func(r cluster.SavedRestriction) bool {
		return r.Service == name && (known.Deployed != nil || drift.SavedRestriction(r).IsLiftedBy(&s.Spec))
	})
	stack.SavedRestrictions = slices.Concat(others, drift.ListRestrictionsToSave(known, found.changes[name]))
}

// checkRoomToKeep refuses a stack's next record if its kept restrictions exceed a bound. Dropping the oldest instead
// would open something without a word.
func checkRoomToKeep(ctx context.Context, snap *store.Snapshot, stack *cluster.Stack) error {
	if !stack.KeepsRestrictions() {
		return nil
	}

	encoded, _ := store.Marshal(stack.SavedRestrictions) // it is plain data
	if len(encoded) > maxKeptSize {
		return refusal("stack %s can keep %d KB of restrictions: move some into its files and deploy those, or end "+
			"some.\nTo list them: shoal stack restrictions %[1]s", stack.ID, maxKeptSize>>10)
	}
	return checkRoomForStack(ctx, snap, stack.ID)
}

// checkRoomForStack refuses one more stack with kept restrictions, if there are too many.
func checkRoomForStack(ctx context.Context, snap *store.Snapshot, name string) error {
	all := listKeepingStacks(snap)
	if slices.Contains(all, name) {
		return nil
	}

	const advice = "end those that you no longer need.\nTo list them: shoal stack restrictions"
	isOthers := func(stack string) bool { return roles.Require(ctx, roles.Operate, stack) != nil }
	switch {
	case len(all) >= maxKeepingStacks:
		return refusal("the swarm can keep the restrictions of %d stacks: %s", maxKeepingStacks, advice)
	case isOthers("") && len(slices.DeleteFunc(all, isOthers)) >= maxPersonKeepingStacks:
		return refusal("the swarm can keep the restrictions of %d of your stacks: %s", maxPersonKeepingStacks, advice)
	}
	return nil
}

// listKeepingStacks returns the sorted names of the stacks whose restrictions would outlast them, or have.
func listKeepingStacks(snap *store.Snapshot) []string {
	names := map[string]bool{}
	for stack := range store.List[*cluster.Stack](snap) {
		if stack.KeepsRestrictions() {
			names[stack.ID] = true
		}
	}
	for m := range store.List[*cluster.Maintenance](snap) {
		if m.IsOn {
			names[m.ID] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// listSavedRestrictions returns a stack's restrictions by hand that wait for their services. The others are ordinary
// changes by hand again, and stay in the record only in case a failed revision takes its new services away.
func listSavedRestrictions(snap *store.Snapshot, name string) (waiting []cluster.SavedRestriction) {
	if stack, exists := store.Get[*cluster.Stack](snap, name); exists {
		for _, r := range stack.SavedRestrictions {
			if _, isBack := findInStack(snap, name, r.Service); !isBack {
				waiting = append(waiting, r)
			}
		}
	}
	return waiting
}

// reapplySavedRestrictions gives the submitted specs the restrictions by hand of the removed services whose names or
// addresses they take, or refuses them. It returns the changed specs as they were before, and leaves the restrictions
// that the stack is to keep in s.savedRestrictions.
func (s *submission) reapplySavedRestrictions(snap *store.Snapshot) (own map[string]swarm.ServiceSpec, _ error) {
	own, s.savedRestrictions = map[string]swarm.ServiceSpec{}, listSavedRestrictions(snap, s.stack)
	if s.cause == transition.Comparison {
		return own, nil
	}

	// A restriction without an address, such as an egress list, goes where the service's others go.
	byService, byRestriction := map[string][]*swarm.ServiceSpec{}, map[int][]*swarm.ServiceSpec{}
	for i, r := range s.savedRestrictions {
		if found := s.findSuccessors(snap, drift.SavedRestriction(r)); len(found) > 0 {
			byService[r.Service], byRestriction[i] = found, found
		}
	}

	for i, r := range s.savedRestrictions {
		kept, successors := drift.SavedRestriction(r), byRestriction[i]
		if len(successors) == 0 {
			successors = byService[r.Service]
		}
		if len(successors) == 0 && s.cause != transition.Forward && s.createsServices(snap) {
			s.report(check.KeptClosed, "%s was restricted by hand (%s), but no service has its name or address now: "+
				"see 'shoal stack restrictions %s'", r.Service, describeSettings(r), s.stack)
		}

		for _, spec := range successors {
			s.savedRestrictions[i].Service = spec.Name
			if !kept.IsLiftedBy(spec) {
				continue
			}

			restricted, ok := kept.Reapply(spec)
			if !ok {
				return nil, refusal("%s would open what was closed by hand before %s was removed (%s), so nothing was "+
					"changed.\nPut that restriction into the Compose file, or have an admin end it:\n"+
					"  shoal stack restrictions --end %s %s",
					spec.Name, r.Service, describeSettings(r), nameSavedRestriction(s.stack, r), s.stack)
			}

			if _, isChanged := own[spec.Name]; !isChanged {
				own[spec.Name] = *spec
			}
			*spec = *restricted
			s.report(check.KeptClosed,
				"%s keeps what was closed by hand before its removal (%s): put that into the Compose file",
				spec.Name, describeSettings(r))
		}
	}
	return own, nil
}

// findSuccessors returns the submitted specs that take the place of a removed service.
func (s *submission) findSuccessors(snap *store.Snapshot, kept drift.SavedRestriction) (all []*swarm.ServiceSpec) {
	for i := range s.Services {
		spec := &s.Services[i].Spec
		live, exists := findInStack(snap, s.stack, spec.Name)
		takesAddress := kept.SharesAddress(spec) && (!exists || !kept.SharesAddress(&live.Spec))
		switch {
		case spec.Name == kept.Service && takesAddress: // others may have shared its route all along
			return []*swarm.ServiceSpec{spec}
		case spec.Name == kept.Service, takesAddress:
			all = append(all, spec)
		}
	}
	return all
}

func (s *submission) createsServices(snap *store.Snapshot) bool {
	return slices.ContainsFunc(s.Services, func(service shoalapi.SubmittedService) bool {
		_, exists := findInStack(snap, s.stack, service.Spec.Name)
		return !exists
	})
}

// CreateService is [control.Control.CreateService] with the restrictions that the service's stack has kept.
func (c *Controller) CreateService(
	ctx context.Context,
	spec swarm.ServiceSpec,
	opts control.UpdateOptions,
) (*swarm.ServiceCreateResponse, error) {
	warnings, err := c.restrictService(ctx, &spec)
	if err != nil {
		return nil, err
	}

	out, err := c.control.CreateService(ctx, spec, opts)
	if err == nil {
		out.Warnings = append(out.Warnings, warnings...)
	}
	return out, err
}

// UpdateService is [control.Control.UpdateService] with the kept restrictions of the ports and routes that it adds.
func (c *Controller) UpdateService(
	ctx context.Context,
	ref string,
	version uint64,
	spec swarm.ServiceSpec,
	opts control.UpdateOptions,
) (*swarm.ServiceUpdateResponse, error) {
	warnings, err := c.restrictService(ctx, &spec)
	if err != nil {
		return nil, err
	}

	out, err := c.control.UpdateService(ctx, ref, version, spec, opts)
	if err == nil {
		out.Warnings = append(out.Warnings, warnings...)
	}
	return out, err
}

// restrictService gives the spec of a request for one service what a deploy would give it.
func (c *Controller) restrictService(ctx context.Context, spec *swarm.ServiceSpec) (warnings []string, _ error) {
	m, err := c.control.ActiveManager()
	if err != nil {
		return nil, err
	}

	// Without the role, the request is refused later, and must not learn of the stack's restrictions.
	snap, name := m.Store.Snapshot(), spec.Labels[cluster.LabelStack]
	stack, exists := store.Get[*cluster.Stack](snap, name)
	if !exists || !stack.KeepsRestrictions() || roles.Require(ctx, roles.Deploy, name) != nil {
		return nil, nil
	}

	sub := &submission{stack: name, cause: transition.Forward}
	sub.Services = []shoalapi.SubmittedService{{Spec: *spec}}
	if _, err := sub.reapplySavedRestrictions(snap); err != nil {
		return nil, err
	}

	*spec = sub.Services[0].Spec
	return sub.listWarnings(), nil
}

// KeptRestrictions lists the kept restrictions of a stack, or for "" those of all stacks that the caller operates.
func (c *Controller) KeptRestrictions(ctx context.Context, only string) ([]shoalapi.KeptRestriction, error) {
	_, snap, err := c.readSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	if only != "" {
		if err := roles.Require(ctx, roles.Operate, only); err != nil {
			return nil, err
		}
		return ListKeptRestrictions(snap, only), nil
	}

	all := []shoalapi.KeptRestriction{}
	for _, stack := range listKeepingStacks(snap) {
		if roles.Require(ctx, roles.Operate, stack) == nil {
			all = append(all, ListKeptRestrictions(snap, stack)...)
		}
	}
	return all, nil
}

// ListKeptRestrictions describes what a stack keeps closed beyond its files and its services.
func ListKeptRestrictions(snap *store.Snapshot, stack string) []shoalapi.KeptRestriction {
	all := []shoalapi.KeptRestriction{}
	add := func(name, description string) {
		all = append(all, shoalapi.KeptRestriction{Stack: stack, Name: name, Text: description})
	}

	if snap.Maintenance(stack) != nil {
		add(shoalapi.RestrictionMaintenance, "visitors get the maintenance page")
	}
	for _, r := range listSavedRestrictions(snap, stack) {
		add(nameSavedRestriction(stack, r), "closed by hand: "+describeSettings(r))
	}
	return slices.Compact(all)
}

func nameSavedRestriction(stack string, r cluster.SavedRestriction) string {
	return strings.TrimPrefix(r.Service, stack+"_") + "/" + r.Part
}

func describeSettings(r cluster.SavedRestriction) string {
	return text.ListSome(drift.SavedRestriction(r).ListSettings(), maxSettingsShown)
}

// EndKeptRestriction makes a stack forget one of its kept restrictions. That changes no service.
func (c *Controller) EndKeptRestriction(ctx context.Context, stackName, name string) error {
	m, err := c.control.ActiveManager()
	if err != nil {
		return err
	}
	if err := roles.Require(ctx, roles.Administer, ""); err != nil {
		return err
	}
	if name == shoalapi.RestrictionMaintenance {
		return invalidArgument("to end the maintenance, run: shoal stack maintenance --off %s", stackName)
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		isNamed := func(r shoalapi.KeptRestriction) bool { return r.Name == name }
		if !slices.ContainsFunc(ListKeptRestrictions(tx.Snapshot, stackName), isNamed) {
			return notFound("restriction", fmt.Sprintf("%.70q of stack %s", name, stackName))
		}

		stack := loadStack(tx.Snapshot, stackName)
		stack.SavedRestrictions = slices.DeleteFunc(stack.SavedRestrictions, func(r cluster.SavedRestriction) bool {
			return nameSavedRestriction(stackName, r) == name
		})
		putStack(tx, stack)

		if who, ok := roles.PersonFrom(ctx); ok {
			audit.Write(tx, who, cluster.Audit{
				Action: "update",
				Object: cluster.KindStack,
				Name:   stackName,
				Stack:  stackName,
				Detail: "end of restriction " + name,
			})
		}
		return nil
	})
}
