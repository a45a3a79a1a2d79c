package drift

import (
	"context"
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/text"
)

// A maintenance and the restrictions that were set with `service update` survive the removal of their stack, so that
// the next deploy does not open it again. `stack rm` and `compose down` are a series of requests for single services,
// also from Docker's client, so each removal of a service saves that service's part.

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

// SaveRestrictions brings a stack's kept restrictions up to date with a service that is about to be removed.
func SaveRestrictions(stack *cluster.Stack, s *cluster.Service, found *Report) {
	name := s.Spec.Name
	known := found.Services[name]

	// Docker's client makes no revision, so a restriction that its service has got does not show as a manual change.
	others := slices.DeleteFunc(slices.Clone(stack.SavedRestrictions), func(r cluster.SavedRestriction) bool {
		return r.Service == name && (known.Deployed != nil || SavedRestriction(r).IsLiftedBy(&s.Spec))
	})
	stack.SavedRestrictions = slices.Concat(others, ListRestrictionsToSave(known, found.Changes[name]))
}

// CheckRoomToKeep refuses a stack's next record if its kept restrictions exceed a bound. Dropping the oldest instead
// would silently open a port or a route.
func CheckRoomToKeep(ctx context.Context, snap *store.Snapshot, stack *cluster.Stack) error {
	if !stack.KeepsRestrictions() {
		return nil
	}

	encoded, _ := store.Marshal(stack.SavedRestrictions) // it is plain data
	if len(encoded) > maxKeptSize {
		return apierr.Refusal(
			"stack %s can keep %d KB of restrictions: move some into its files and deploy those, or end "+
				"some.\nTo list them: shoal stack restrictions %[1]s", stack.ID, maxKeptSize>>10)
	}
	return CheckRoomForStack(ctx, snap, stack.ID)
}

// CheckRoomForStack refuses one more stack with kept restrictions, if there are too many.
func CheckRoomForStack(ctx context.Context, snap *store.Snapshot, name string) error {
	all := ListKeepingStacks(snap)
	if slices.Contains(all, name) {
		return nil
	}

	const advice = "end those that you no longer need.\nTo list them: shoal stack restrictions"
	isOthers := func(stack string) bool { return roles.Require(ctx, roles.Operate, stack) != nil }
	switch {
	case len(all) >= maxKeepingStacks:
		return apierr.Refusal("the swarm can keep the restrictions of %d stacks: %s", maxKeepingStacks, advice)
	case isOthers("") && len(slices.DeleteFunc(all, isOthers)) >= maxPersonKeepingStacks:
		return apierr.Refusal("the swarm can keep the restrictions of %d of your stacks: %s", maxPersonKeepingStacks,
			advice)
	}
	return nil
}

// ListKeepingStacks returns the sorted names of the stacks whose restrictions would outlast them, or have.
func ListKeepingStacks(snap *store.Snapshot) []string {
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

// ListSavedRestrictions returns a stack's manual restrictions that wait for their services. The others are ordinary
// Manual changes again, and stay in the record only in case a failed revision takes its new services away.
func ListSavedRestrictions(snap *store.Snapshot, name string) (waiting []cluster.SavedRestriction) {
	if stack, exists := store.Get[*cluster.Stack](snap, name); exists {
		for _, r := range stack.SavedRestrictions {
			if _, isBack := snap.StackService(name, r.Service); !isBack {
				waiting = append(waiting, r)
			}
		}
	}
	return waiting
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
	for _, r := range ListSavedRestrictions(snap, stack) {
		add(NameSavedRestriction(stack, r), "closed by hand: "+DescribeSettings(r))
	}
	return slices.Compact(all)
}

// NameSavedRestriction returns the name by which users end a saved restriction, such as "web/ports".
func NameSavedRestriction(stack string, r cluster.SavedRestriction) string {
	return strings.TrimPrefix(r.Service, stack+"_") + "/" + r.Part
}

// DescribeSettings names some of the Compose keys and labels that a saved restriction has changed.
func DescribeSettings(r cluster.SavedRestriction) string {
	return text.ListSome(SavedRestriction(r).ListSettings(), maxSettingsShown)
}
