package stack

import (
	"context"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/apierr"
)

// reapplySavedRestrictions gives the submitted specs the manual restrictions of the removed services whose names or
// addresses they take, or refuses them. It returns the changed specs as they were before, and leaves the restrictions
// that the stack is to keep in s.savedRestrictions.
func (s *submission) reapplySavedRestrictions(snap *store.Snapshot) (own map[string]swarm.ServiceSpec, _ error) {
	own, s.savedRestrictions = map[string]swarm.ServiceSpec{}, drift.ListSavedRestrictions(snap, s.stack)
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
				"see 'shoal stack restrictions %s'", r.Service, drift.DescribeSettings(r), s.stack)
		}

		for _, spec := range successors {
			s.savedRestrictions[i].Service = spec.Name
			if !kept.IsLiftedBy(spec) {
				continue
			}

			restricted, ok := kept.Reapply(spec)
			if !ok {
				return nil, apierr.Refusal(
					"%s would open what was closed by hand before %s was removed (%s), so nothing was "+
						"changed.\nPut that restriction into the Compose file, or have an admin end it:\n"+
						"  shoal stack restrictions --end %s %s",
					spec.Name, r.Service, drift.DescribeSettings(r), drift.NameSavedRestriction(s.stack, r), s.stack)
			}

			if _, isChanged := own[spec.Name]; !isChanged {
				own[spec.Name] = *spec
			}
			*spec = *restricted
			s.report(check.KeptClosed,
				"%s keeps what was closed by hand before its removal (%s): put that into the Compose file",
				spec.Name, drift.DescribeSettings(r))
		}
	}
	return own, nil
}

// findSuccessors returns the submitted specs that take the place of a removed service.
func (s *submission) findSuccessors(snap *store.Snapshot, kept drift.SavedRestriction) (all []*swarm.ServiceSpec) {
	for i := range s.Services {
		spec := &s.Services[i].Spec
		live, exists := snap.StackService(s.stack, spec.Name)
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
		_, exists := snap.StackService(s.stack, service.Spec.Name)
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
	_, snap, err := c.control.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	if only != "" {
		if err := roles.Require(ctx, roles.Operate, only); err != nil {
			return nil, err
		}
		return drift.ListKeptRestrictions(snap, only), nil
	}

	all := []shoalapi.KeptRestriction{}
	for _, stack := range drift.ListKeepingStacks(snap) {
		if roles.Require(ctx, roles.Operate, stack) == nil {
			all = append(all, drift.ListKeptRestrictions(snap, stack)...)
		}
	}
	return all, nil
}

// EndKeptRestriction makes a stack forget one of its kept restrictions. That changes no service.
func (c *Controller) EndKeptRestriction(ctx context.Context, stackName, name string) error {
	m, err := c.control.ManagerFor(ctx, roles.Administer, "")
	if err != nil {
		return err
	}
	if name == shoalapi.RestrictionMaintenance {
		return apierr.Invalid("to end the maintenance, run: shoal stack maintenance --off %s", stackName)
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		isNamed := func(r shoalapi.KeptRestriction) bool { return r.Name == name }
		if !slices.ContainsFunc(drift.ListKeptRestrictions(tx.Snapshot, stackName), isNamed) {
			return apierr.NotFound("restriction", fmt.Sprintf("%.70q of stack %s", name, stackName))
		}

		stack := history.LoadStack(tx.Snapshot, stackName)
		stack.SavedRestrictions = slices.DeleteFunc(stack.SavedRestrictions, func(r cluster.SavedRestriction) bool {
			return drift.NameSavedRestriction(stackName, r) == name
		})
		history.PutStack(tx, stack)

		audit.WriteForStack(ctx, tx, stackName, "update", "end of restriction "+name)
		return nil
	})
}
